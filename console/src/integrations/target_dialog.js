// Add a backup target, or replace its settings and credentials. The coordinator tests the target before saving it.

import { get } from "../api.js";
import { ask, showInfo } from "../dialog.js";
import { h } from "../dom.js";
import { stack, warnings } from "../operations/elements.js";
import { createWriter } from "../operations/requests.js";
import { notice } from "../ui/components.js";
import { field, readFields } from "../ui/fields.js";
import { pendingKeyNotice } from "../volumes/recovery_key.js";
import { requireNewName } from "./existing_names.js";

export const SET_TARGET = "VolumeBackupService/SetBackupTarget";

const APPEND_ONLY = {
  name: "appendOnly", type: "checkbox", label: "The main credentials cannot delete data",
  hint: "Expired backups are then removed only if you also enter pruning credentials, which nodes never receive.",
};
// A dot in the name of a field selects a nested field of the request.
const TYPES = {
  s3: {
    label: "S3 bucket",
    main: [
      { name: "url", label: "Location", placeholder: "s3://BUCKET/PREFIX" },
      { name: "s3Endpoint", label: "Endpoint (optional)", required: false, hint: "The default is Amazon S3." },
      { name: "s3Region", label: "Region (optional)", required: false },
      { name: "credentials.s3AccessKeyId", label: "Access key ID" },
      { name: "credentials.s3SecretAccessKey", label: "Secret access key", type: "password" },
    ],
    advanced: [
      { name: "caPem", label: "Trusted certificates (PEM)", type: "textarea" },
      APPEND_ONLY,
      { name: "pruningCredentials.s3AccessKeyId", label: "Pruning key ID" },
      { name: "pruningCredentials.s3SecretAccessKey", label: "Pruning secret", type: "password" },
    ],
  },
  sftp: {
    label: "SFTP server",
    main: [
      { name: "url", label: "Location", placeholder: "sftp://USER@HOST:PORT/PATH" },
      { name: "credentials.sshPrivateKey", label: "Private key without a passphrase", type: "textarea" },
    ],
    advanced: [
      { name: "sshKnownHosts", label: "Host keys", type: "textarea", hint: "The default is trust on first use." },
      APPEND_ONLY,
      { name: "pruningCredentials.sshPrivateKey", label: "Pruning key", type: "textarea" },
    ],
  },
  directory: {
    label: "Directory that all hosts mount",
    main: [{ name: "url", label: "Location", placeholder: "/mnt/backups" }],
    advanced: [],
  },
};

const listTargets = async () => (await get("/v1/backup-targets")).targets;

export function openTarget(context, existing, refresh) {
  const title = existing ? `Replace the credentials of ${existing.name}` : "Add a backup target";
  const check = existing ? null : requireNewName("Target", listTargets);
  const write = createWriter(SET_TARGET, { check, timeoutS: 180 });
  const forms = Object.fromEntries(Object.entries(TYPES).map(([id, fields]) => [id, buildForm(fields, existing)]));
  const selected = h("div");
  const showForm = () => selected.replaceChildren(forms[type.read()].element);
  const name = field({ label: "Name", value: existing?.name });
  const type = field({
    label: "Type", type: "select", value: existing?.url.split(":")[0], on: { change: showForm },
    options: Object.entries(TYPES).map(([id, { label }]) => [id, label]),
  });
  async function run() {
    const response = await write({ name: name.read(), ...buildRequest(forms[type.read()].fields) });
    showInfo(title, stack(notice("good", "The target passed the test and is saved."), warnings(response.warnings),
      response.recoveryKeyPending && pendingKeyNotice(context)));
    refresh();
  }
  showForm();
  const text = existing ? "Also enter the region, certificates and pruning credentials again if you use them." : [];
  ask({ title, text, content: [!existing && [name.element, type.element], selected], verb: "Test and save", run });
  (existing ? forms[type.read()].fields[0] : name).input.focus();
}

function buildForm(type, existing) {
  const main = type.main.map((options) => field({ ...options, value: existing?.[options.name] }));
  const advanced = type.advanced.map((options) =>
    field({ ...options, required: false, value: existing?.[options.name] }));
  const details = h("details", { open: existing?.appendOnly },
    h("summary", {}, "Advanced settings"), advanced.map((control) => control.element));
  const element = h("div", {}, main.map((control) => control.element), advanced.length > 0 && details);
  return { element, fields: [...main, ...advanced] };
}

function buildRequest(fields) {
  const request = {};
  for (const [path, entered] of Object.entries(readFields(fields))) {
    const [name, nestedName] = path.split(".");
    // OpenSSH rejects a private key without a final line break.
    const value = entered && nestedName === "sshPrivateKey" ? `${entered.trim()}\n` : entered;
    if (value) request[name] = nestedName ? { ...request[name], [nestedName]: value } : value;
  }
  return request;
}
