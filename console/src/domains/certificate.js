// The dialog that uploads or replaces a certificate. The coordinator validates the files.

import { ApiError, call, get, newKey } from "../api.js";
import { ask, showInfo } from "../dialog.js";
import { h } from "../dom.js";
import { notice } from "../ui/components.js";
import { field } from "../ui/fields.js";

/**
 * `revision` is set only for a certificate that a user has uploaded.
 * @typedef {{name: string, hosts: string[], state: string, revision?: string}} Certificate
 */

const FILE_BYTES_MAX = 64 * 1024;
const NAME_LENGTH_MAX = 63;

/**
 * @param {Context} context
 * @param {{namespace: string, name?: string}} target `name` is the name of a certificate, or a host name.
 */
export async function openCertificate(context, { namespace, name = "" }) {
  /** @type {{certificates?: Certificate[]}} */
  const { certificates = [] } = await get("/v1/certificates", { namespace });
  const uploaded = certificates.filter(({ revision }) => Number(revision));
  const replaced = uploaded.find((certificate) => certificate.name === name)
    ?? uploaded.find(({ hosts }) => hosts.includes(name));
  const files = field({
    label: "Certificate and key files", type: "file", multiple: true, required: false,
    hint: "Select the full chain and the unencrypted private key in PEM format, such as fullchain.pem and privkey.pem.",
  });
  const pasted = field({ label: "Or paste their text", type: "textarea", rows: 4, required: false });
  const domain = field({ label: "Domain", value: name, placeholder: "app.example.com" });
  let attempt = { content: "", key: "" };

  async function run() {
    const host = domain.read().trim().toLowerCase();
    const requiredHosts = replaced?.state === "UNUSED" ? [] : replaced?.hosts ?? [host];
    const body = { chain: await readPem([...files.input.files], pasted.read()), requiredHosts, createOnly: !replaced };
    const content = JSON.stringify(body);
    if (content !== attempt.content) attempt = { content, key: newKey() };
    const headers = { "Idempotency-Key": attempt.key, ...(replaced && { "If-Match": `"${replaced.revision}"` }) };
    const path = `/v1/certificates/${encodeURIComponent(namespace)}/${replaced?.name ?? chooseName(host, uploaded)}`;
    showResult(context, await call("PUT", path, { headers, body }).catch(explainFailure));
  }

  async function explainFailure(/** @type {ApiError} */ error) {
    const problems = error.problems?.map((/** @type {{message: string}} */ { message }) => message).join("; ");
    if (problems) throw inputError(`The certificate was not stored: ${problems}.`);
    if (error.code === "conflict" && await hasChanged(namespace, uploaded)) {
      throw inputError("Another user has changed the certificates. Close this dialog, and check the list.");
    }
    throw error;
  }

  ask({
    title: replaced ? `Replace the certificate of ${replaced.hosts.join(", ")}` : "Upload a certificate",
    text: "The cluster does not renew an uploaded certificate, so replace it before it expires.",
    content: [!replaced && domain.element, files.element, pasted.element],
    verb: replaced ? "Replace" : "Upload", run,
  });
}

/**
 * @param {string} namespace
 * @param {Certificate[]} known
 */
async function hasChanged(namespace, known) {
  /** @type {{certificates?: Certificate[]}} */
  const { certificates = [] } = await get("/v1/certificates", { namespace });
  const listRevisions = (/** @type {Certificate[]} */ list) => list.map(({ revision }) => revision).filter(Number).join();
  return listRevisions(certificates) !== listRevisions(known);
}

/**
 * Return an unused name, because an existing certificate may also serve other hosts.
 * @param {string} host
 * @param {Certificate[]} uploaded
 */
function chooseName(host, uploaded) {
  const base = host.replace("*", "wildcard").replace(/[^a-z0-9.]+/g, "-").slice(0, NAME_LENGTH_MAX - 4)
    .replace(/^\W+|\W+$/g, "") || "certificate";
  const taken = new Set(uploaded.map((certificate) => certificate.name));
  let name = base;
  for (let number = 2; taken.has(name); number += 1) name = `${base}-${number}`;
  return name;
}

/**
 * @param {File[]} files
 * @param {string} pasted
 */
async function readPem(files, pasted) {
  const texts = await Promise.all(files.map(async (file) => {
    const text = file.size > FILE_BYTES_MAX ? "" : await readText(file);
    if (text.includes("-----BEGIN")) return text;
    throw inputError(`${file.name} is not a PEM file of at most 64 KiB. Convert DER and PKCS #12 files to PEM first.`);
  }));
  const pem = [...texts, pasted].join("\n").trim();
  if (!pem) throw inputError("Select the certificate and its private key, or paste their text.");
  return pem;
}

/**
 * Unlike `file.text()`, a FileReader detects the UTF-16 that Windows tools write.
 * @param {File} file
 * @returns {Promise<string>}
 */
function readText(file) {
  return new Promise((resolve, reject) => {
    const reader = new FileReader();
    reader.onload = () => resolve(String(reader.result));
    reader.onerror = () => reject(inputError(`${file.name} cannot be read. Select the file again.`));
    reader.readAsText(file);
  });
}

/**
 * @param {Context} context
 * @param {{hosts?: string[], lacksIntermediates?: boolean}} response
 */
function showResult({ announce }, { hosts = [], lacksIntermediates }) {
  const usage = hosts.length
    ? `It is used for ${hosts.join(", ")}.`
    : "No route uses it. Either the domain has no route, its route uses plain HTTP or the cluster's own CA, or " +
      "another uploaded certificate expires later.";
  announce("The certificate was stored");
  showInfo("The certificate was stored", h("p", {}, usage), Boolean(lacksIntermediates) && notice("odd",
    "The intermediate certificates are missing, so most clients will reject it. Replace it with the full chain."));
}

/** @param {string} detail */
const inputError = (detail) => new ApiError({ detail }, 400);
