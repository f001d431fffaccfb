import { randomUUID } from "node:crypto";

import { rollBack } from "./roll-back.ts";
import type { BootstrapDeps } from "#agent/cluster/bootstrap/attempt/dependency-interfaces.ts";
import { preflight } from "#agent/cluster/bootstrap/preflight/preflight.ts";
import type { ClusterIdentity } from "#agent/ports/cluster-stores.ts";
import type { BootstrapRequest } from "#shared/cluster/bootstrap/request-types.ts";
import { SUPPORTED_LEVEL } from "#shared/registry/rules-level.ts";
import type { CommandOf } from "#shared/registry/command-catalog.ts";
import { POLICY_DEFAULT } from "#shared/registry/records/cluster.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { submitOrThrow } from "#agent/lib/submit-or-throw.ts";

/** Timeout for the new cluster's first commit, for which this agent is the only voter. */
const COMMIT_TIMEOUT_MS = 15_000;

/**
 * Creates a cluster with this host as its first member and the caller as its administrator. Resolves once that is committed. Undoes
 * its changes when it fails.
 */
export async function createCluster(
  deps: BootstrapDeps,
  request: BootstrapRequest,
  signal: AbortSignal,
): Promise<ClusterIdentity> {
  const { runtime, passwords, step, newClusterId = randomUUID } = deps;
  const { clusterName, credentials, rackAware, policy, license, dnsSuffixes } = request;
  const { username, password } = credentials;
  if (clusterName === undefined)
    throw new AppError("config_error", { field: "cluster.name", rule: "is required" });
  const { member, chosen } = await step("preflight", () => preflight(deps, request, signal));
  const verifier = await step("hash", () => passwords.derive(password));
  signal.throwIfAborted();

  const identity: ClusterIdentity = {
    clusterId: newClusterId(),
    incarnation: 1,
    uid: 1,
    contacts: [],
    ...chosen,
  };
  const command: CommandOf<"cluster.create"> = {
    type: "cluster.create",
    level: SUPPORTED_LEVEL,
    cluster_id: identity.clusterId,
    name: clusterName,
    member,
    admin: { name: username, verifier },
    rack_aware: rackAware,
    policy: { ...POLICY_DEFAULT, ...policy },
    dns_suffixes: [...dnsSuffixes],
    ...(license === undefined ? {} : { license }),
  };
  try {
    await step("found", () => runtime.found(identity));
    signal.throwIfAborted();
    await step("commit", async () => {
      await submitOrThrow(runtime.registry, command, {
        by: username,
        timeoutMs: COMMIT_TIMEOUT_MS,
        signal,
      });
      if (request.identity.addr === undefined && member.mesh_addrs.length > 1) {
        const guess = { type: "member.update", peer: member.peer, addr_is_guess: true } as const;
        await runtime.registry.submit(guess, { by: "agent", timeoutMs: COMMIT_TIMEOUT_MS, signal });
      }
    });
    return identity;
  } catch (error) {
    await rollBack(deps);
    throw error;
  }
}
