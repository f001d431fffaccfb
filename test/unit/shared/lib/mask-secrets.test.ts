import { expect, test } from "vitest";

import { withoutSecrets, restoreMaskedSecrets } from "#shared/lib/mask-secrets.ts";

test.each([
  { "tls-key-file-pass": "hunter2" },
  { "TLS-client-key-file-pass": "hunter2" },
  { requirepass: "hunter2", masterauth: "hunter2" },
  { listen: [{ params: { ssl_password: "hunter2" } }] },
  { replication: ["ann:hunter2@db:3301"], cache: "redis://:hunter2@db" },
  { ssh_key: "PuTTY-User-Key-File-3: hunter2" },
])("%j is masked, and survives being written back", (stored) => {
  const shown = withoutSecrets(stored);
  expect(JSON.stringify(shown)).not.toContain("hunter2");
  expect(restoreMaskedSecrets({ ...shown, more: 1 }, stored)).toEqual({ ...stored, more: 1 });
});

test("other values are shown, and a secret can be changed", () => {
  const plain = {
    maxmemory: 1,
    ssh_key: "ssh-rsa AAAA ann@desk",
    image: "nginx:1@sha256:ab",
    requirepass: "",
  };
  expect(withoutSecrets(plain)).toEqual(plain);
  expect(restoreMaskedSecrets({ token: "new" }, { token: "old" })).toEqual({ token: "new" });
});
