// Run a real OIDC provider on a free local port, and print its issuer URL. Any login is accepted.
// Usage: node oidc_provider.mjs REDIRECT_URI CLIENT_SECRET

import { once } from "node:events";
import { createServer } from "node:http";
import { createRequire } from "node:module";

const packages = createRequire(new URL("../../../console/package.json", import.meta.url));
const { default: Provider } = await import(packages.resolve("oidc-provider"));
const [redirectUri, secret] = process.argv.slice(2);
const server = createServer().listen(0, "127.0.0.1");
await once(server, "listening");

const provider = new Provider(`http://127.0.0.1:${server.address().port}`, {
  clients: [{ client_id: "console", client_secret: secret, redirect_uris: [redirectUri] }],
  pkce: { required: () => true },
  claims: { email: ["email", "email_verified"], profile: ["name"] },
  findAccount: (_, sub) => ({
    accountId: sub,
    claims: () => ({ sub, name: "<img src=x>", email: `${sub}@example.test`, email_verified: true }),
  }),
  // The built-in pages load a font from the internet.
  features: { devInteractions: { enabled: false } },
  renderError: (context, error) => { context.body = error; },
});

server.on("request", async (request, response) => {
  if (!request.url.startsWith("/interaction/")) return provider.callback()(request, response);
  const accountId = new URL(request.url, provider.issuer).searchParams.get("login");
  if (!accountId) return response.setHeader("Content-Type", "text/html").end("<form><input name=login></form>");
  const grant = new provider.Grant({ accountId, clientId: "console" });
  grant.addOIDCScope("openid profile email");
  const result = { login: { accountId }, consent: { grantId: await grant.save() } };
  return provider.interactionFinished(request, response, result);
});
console.log(provider.issuer);
