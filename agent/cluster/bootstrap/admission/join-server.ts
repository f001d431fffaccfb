import { Value } from "typebox/value";

import { rankedContacts } from "./rank-member-contacts.ts";
import {
  logTime,
  refuseDuplicateAddress,
  refuseIneligible,
  unresponsiveNameHolderError,
  tokenRefusal,
} from "./join-eligibility.ts";
import { refuseKnownKey, type KnownKeyDeps } from "./duplicate-key-check.ts";
import { authRateLimitKeys } from "./auth-rate-limits.ts";
import { proofCheckerFor, WrongProof, type Authenticated } from "./verify-token-or-login.ts";
import { requireServingCluster, type ServedClusterDeps } from "./require-serving-cluster.ts";
import { joinBinding } from "#agent/cluster/bootstrap/protocol/channel-binding.ts";
import {
  AnyVersion,
  JOIN_PROTOCOL_VERSION,
  JoinHello,
  JoinProof,
  type JoinAcceptance,
  type JoinChallenge,
  type JoinDryRunResult,
  type JoinResult,
} from "#agent/cluster/bootstrap/protocol/join-messages.ts";
import type { BootstrapDeps } from "#agent/cluster/bootstrap/attempt/dependency-interfaces.ts";
import { protocolViolation, receive } from "#agent/cluster/bootstrap/protocol/receive-message.ts";
import type { LoginThrottle, JoinProofs, Scram } from "#agent/ports/credentials.ts";
import type { Log } from "#agent/ports/log.ts";
import type { ClusterIdentity } from "#agent/ports/cluster-stores.ts";
import type { NonMemberChannel } from "#agent/ports/mesh-transport.ts";
import { clockOffsetMs } from "#shared/cluster/bootstrap/clock-offset.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { Refusal } from "#shared/errors/kinds.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { JOIN_CLOCK_OFFSET_MS_MAX, JOIN_FRAME_BYTES_MAX } from "#shared/lib/limits.ts";
import type { CommandOf } from "#shared/registry/command-catalog.ts";
import type { Expectation } from "#shared/registry/command-envelope.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import { NewMember } from "#shared/registry/records/member.ts";
import { checkAdmission } from "#shared/registry/reducers/join-admission.ts";
import { versionOf } from "#shared/registry/record-versions.ts";

/** Timeout for the joiner's authentication proof, which requires computing a password hash. */
const PROOF_TIMEOUT_MS = 10_000;
/**
 * Timeout from authentication to the admission result, including the commit. Shorter than the joiner's timeout, but
 * long enough for a leader change.
 */
const ADMISSION_TIMEOUT_MS = 12_000;

export interface JoinServerDeps extends ServedClusterDeps, KnownKeyDeps {
  readonly self: MemberId;
  readonly scram: Scram;
  readonly proofs: JoinProofs;
  readonly loginThrottle: LoginThrottle;
  readonly log: Log;
  readonly isAlive: (peer: MemberId) => boolean;
  readonly requireTunnel?: BootstrapDeps["requireTunnel"];
}

export interface JoinServerOptions {
  /** Maximum allowed clock offset between the joining host and this host. */
  readonly clockLimitMs?: number;
}

/** Server side of the join protocol (the sponsor): admits hosts that hold a password, join token or certificate. */
export class JoinServer {
  readonly #deps: JoinServerDeps;
  readonly #options: JoinServerOptions;

  constructor(deps: JoinServerDeps, options: JoinServerOptions = {}) {
    this.#deps = deps;
    this.#options = options;
  }

  /** Resolves when the joining host is admitted or passes a dry run; rejects with the refusal. */
  async handle(channel: NonMemberChannel, opening: unknown): Promise<void> {
    const { clock, registry, log } = this.#deps;
    const receivedAt = clock.now();
    const hello = parseHello(channel, opening);
    const cluster = await requireServingCluster(this.#deps);
    const { authenticated, offset } = await this.#authenticate(channel, hello, cluster, receivedAt);
    const { by, login, token, signature } = authenticated;
    await channel.send({
      accepted: true,
      ...(signature === undefined ? {} : { server_signature: signature }),
    } satisfies JoinAcceptance);

    const { clockLimitMs = JOIN_CLOCK_OFFSET_MS_MAX } = this.#options;
    if (Math.abs(offset) > clockLimitMs) {
      throw new AppError("time_not_sync", { offset_ms: offset, limit_ms: clockLimitMs });
    }
    const command = commandOf(hello, token);
    const deadlineMs = clock.monotonicMs() + ADMISSION_TIMEOUT_MS;
    if (hello.rehearse === true) {
      await this.#checkAdmission(hello, command, deadlineMs);
      await channel.send({ rehearsed: true } satisfies JoinDryRunResult);
      log.info({ joiner: channel.remote, by }, "join dry run passed");
      return;
    }
    const as = { by, ...(login === undefined ? {} : { login }) };
    const { index, uid } = await this.#admit(hello, command, as, deadlineMs);
    const { lineage } = cluster;
    await channel.send({
      uid,
      cluster_name: registry.state.cluster?.name ?? "",
      ...(lineage === undefined ? {} : { lineage }),
      contacts: this.#contactsFor(channel.remote),
      join_index: index,
    } satisfies JoinResult);
    log.info({ joiner: channel.remote, uid, index, by, tokenId: token }, "admitted a joining host");
  }

  /** Checks the joiner's proof. `offset`: how far its clock is ahead of this host's, in milliseconds. */
  async #authenticate(
    channel: NonMemberChannel,
    hello: JoinHello,
    { clusterId, incarnation }: ClusterIdentity,
    receivedAt: number,
  ): Promise<{ readonly authenticated: Authenticated; readonly offset: number }> {
    const { clock, self } = this.#deps;
    const joiner = channel.remote;
    const checker = await proofCheckerFor(this.#deps, hello);
    const challenge: JoinChallenge = { ...checker.challenge, cluster_id: clusterId, incarnation };
    const serverSentAt = clock.now();
    await channel.send(challenge);
    const { proof, clock_ms } = await receive(channel, JoinProof, { timeoutMs: PROOF_TIMEOUT_MS });
    const found = await this.#deps.loginThrottle.attempt(
      authRateLimitKeys(channel, hello.means.by),
      () => checker.check(proof, joinBinding(joiner, self, hello, challenge)).catch(catchWrongProof),
      (one) => one instanceof WrongProof,
    );
    if (found instanceof WrongProof) throw found.refusal;
    const offset = clockOffsetMs({
      clientSentAt: hello.clock_ms,
      serverReceivedAt: receivedAt,
      serverSentAt,
      clientReceivedAt: clock_ms,
    });
    return { authenticated: found, offset };
  }

  /**
   * Checks admission with the same rules that apply at commit. The local registry may lag, so it is refreshed before a
   * refusal or a dry-run result. Resolves with the version of the member record that was checked.
   */
  async #checkAdmission(
    hello: JoinHello,
    command: CommandOf<"member.add">,
    deadlineMs: number,
  ): Promise<Expectation> {
    const { registry, clock, isAlive } = this.#deps;
    const check = async (): Promise<Expectation> => {
      const { peer: id } = hello.member;
      const version = versionOf(registry.state, "members", id);
      await refuseKnownKey(this.#deps, hello.member);
      const own = registry.state.members.get(this.#deps.self);
      if (own) await this.#deps.requireTunnel?.(own.name, [own.addr, hello.member.addr]);
      const { state } = registry;
      refuseIneligible({ state, isAlive }, hello);
      const admitted = checkAdmission(state, command, logTime(state, clock.now()));
      if (!admitted.ok) throw await this.#explainRefusal(admitted.refusal, command);
      refuseDuplicateAddress(state, hello);
      return { topic: "members", id, version };
    };
    if (hello.rehearse !== true) {
      try {
        return await check();
      } catch {
        // The joiner's admission is checked again below, after the registry is refreshed.
      }
    }
    await registry.readBarrier({ timeoutMs: deadlineMs - clock.monotonicMs() });
    return check();
  }

  /** Commits `member.add`, rechecking if the member record changed: two clones may join concurrently. */
  async #admit(
    hello: JoinHello,
    command: CommandOf<"member.add">,
    as: Pick<Authenticated, "by" | "login">,
    deadlineMs: number,
  ): Promise<{ readonly index: number; readonly uid: number }> {
    const { registry, clock } = this.#deps;
    for (;;) {
      const expect = await this.#checkAdmission(hello, command, deadlineMs);
      const timeoutMs = deadlineMs - clock.monotonicMs();
      const { index, result } = await registry.submit(command, { ...as, expect, timeoutMs });
      if (result.ok) return { index, uid: result.value.uid };
      if (result.refusal.kind !== "precondition_failed")
        throw await this.#explainRefusal(result.refusal, command);
    }
  }

  /** Converts a registry refusal to an error, adding why a token is invalid or which member holds the name. */
  async #explainRefusal(refusal: Refusal, { token, member }: CommandOf<"member.add">): Promise<AppError> {
    const { registry, clock, transport, self } = this.#deps;
    const { state } = registry;
    if (refusal.kind === "member_name_exists") {
      const holder = membersByUid(state).find(({ name }) => name === refusal.facts.name);
      const isThere =
        holder === undefined || holder.peer === self || (await transport.isResponsive(holder.peer));
      return isThere ? AppError.of(refusal) : unresponsiveNameHolderError(holder);
    }
    const explained =
      refusal.kind === "access_denied" && token !== undefined
        ? tokenRefusal(state, state.tokens.get(token), member.peer, clock.now())
        : null;
    return explained ?? AppError.of(refusal);
  }

  /** Returns members from which the joining host can pull the registry, as many as fit into a frame. */
  #contactsFor(joiner: MemberId): JoinResult["contacts"] {
    const { registry, self } = this.#deps;
    const { voters } = registry.status().config;
    const contacts: JoinResult["contacts"] = [];
    let bytes = 0;
    for (const { peer, meshAddrs } of rankedContacts(registry.state, { self, voters, without: joiner })) {
      const one = { peer, mesh_addrs: [...meshAddrs] };
      bytes += JSON.stringify(one).length;
      if (bytes > JOIN_FRAME_BYTES_MAX / 2 && contacts.length > 0) break;
      contacts.push(one);
    }
    return contacts;
  }
}

function catchWrongProof(error: unknown): WrongProof {
  if (error instanceof WrongProof) return error;
  throw error;
}

/** Validates a joiner's hello. Throws `peer_refused`, `node_config_mismatch` or `access_denied`. */
function parseHello(channel: NonMemberChannel, opening: unknown): JoinHello {
  if (!Value.Check(JoinHello, opening)) {
    const version = Value.Check(AnyVersion, opening) ? opening.v : JOIN_PROTOCOL_VERSION;
    if (version === JOIN_PROTOCOL_VERSION) throw protocolViolation(channel);
    throw new AppError("node_config_mismatch", {
      setting: "join protocol version",
      expected: String(JOIN_PROTOCOL_VERSION),
      actual: String(version),
    });
  }
  if (opening.member.peer !== channel.remote) {
    throw new AppError("access_denied", {}, "the joining host does not have the peer id that it claims");
  }
  return opening;
}

function commandOf(
  { member, want_uid, override_rack_id }: JoinHello,
  token: string | undefined,
): CommandOf<"member.add"> {
  return {
    type: "member.add",
    member: Value.Clean(NewMember, structuredClone(member)) as NewMember,
    ...(want_uid === undefined ? {} : { want_uid }),
    ...(override_rack_id === undefined ? {} : { override_rack_id }),
    ...(token === undefined ? {} : { token }),
  };
}
