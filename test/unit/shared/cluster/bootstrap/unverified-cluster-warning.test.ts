import { expect, test } from "vitest";

import type { JoinCredentials } from "#shared/cluster/bootstrap/request-types.ts";
import { unverifiedClusterWarning } from "#shared/cluster/bootstrap/unverified-cluster-warning.ts";
import type { BootstrapAction } from "#shared/cluster/bootstrap/state-machine.ts";

const NO_CREDENTIALS = { username: "", password: "" };

test.each<[string, BootstrapAction, JoinCredentials, boolean]>([
  ["a certificate alone", "join_cluster", { ...NO_CREDENTIALS, clientCert: "PEM" }, true],
  ["an empty CA", "join_cluster", { ...NO_CREDENTIALS, clientCert: "PEM", trustedCa: "" }, true],
  [
    "a certificate and a CA",
    "join_cluster",
    { ...NO_CREDENTIALS, clientCert: "PEM", trustedCa: "CA" },
    false,
  ],
  ["a password", "join_cluster", { username: "admin", password: "secret" }, false],
  ["a token", "join_cluster", { ...NO_CREDENTIALS, token: "muster1.x" }, false],
  ["a new cluster", "create_cluster", { username: "admin", password: "secret" }, false],
])(
  "determines whether the cluster's identity is unverified: %s, %s",
  (_what, action, credentials, isUnverified) => {
    expect(unverifiedClusterWarning(action, credentials) !== null).toBe(isUnverified);
  },
);
