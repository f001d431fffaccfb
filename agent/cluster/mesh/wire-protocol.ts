import { type Static, Type } from "typebox";
import type { Hello, Wire } from "#agent/ports/mesh-transport.ts";
import { lazyValidator } from "#shared/lib/lazy-validator.ts";
import type { EpochMs } from "#shared/lib/time.ts";
import { AppError, isErrorKind } from "#shared/errors/app-error.ts";
import { HOST_ADDRESSES_MAX } from "#shared/lib/limits.ts";

/** Protocol ids on the wire; the number grows when the framing or the handshake changes. */
export const CONTROL_PROTOCOL = "/muster/control/1";
export const BULK_PROTOCOL = "/muster/bulk/1";
export const JOIN_PROTOCOL = "/muster/join/1";
/** Protocol ids of a stream channel, by the role of the side that dials. */
export const STREAM_PROTOCOLS = { reader: "/muster/stream/read/1", sender: "/muster/stream/send/1" } as const;

const WireHello = Type.Object({
  cluster_id: Type.String({ minLength: 1, maxLength: 64 }),
  incarnation: Type.Integer({ minimum: 1 }),
  /** Id of the recovery that created this incarnation. Absent if the cluster was never recovered. */
  lineage: Type.Optional(Type.String({ minLength: 1, maxLength: 64 })),
  protocol: Type.Integer({ minimum: 1 }),
  software: Type.String({ maxLength: 64 }),
  clock_ms: Type.Integer(),
  mesh_addrs: Type.Array(Type.String({ maxLength: 128 }), { maxItems: HOST_ADDRESSES_MAX }),
  /** Random id generated at each agent start. Two live values for one peer id mean that two hosts share a key. */
  boot: Type.String({ minLength: 1, maxLength: 64 }),
});

/** The first message that each side sends on a control stream. */
export type WireHello = Static<typeof WireHello>;

/**
 * Why a link ends. `duplicate`: another link exists. `replaced`: a newer link supersedes it. `identity_in_use`: a
 * second live host has the same key. `other_lineage`: the peers come from independent recoveries. `unused`: the dialer
 * no longer needs it. Unknown values from newer versions are accepted.
 */
export type ByeReason =
  | "duplicate"
  | "replaced"
  | "identity_in_use"
  | "cluster_changed"
  | "other_cluster"
  | "other_incarnation"
  | "other_lineage"
  | "other_protocol"
  | "too_old"
  | "not_a_member"
  | "stopping"
  | "violation"
  | "silent"
  | "unused";

/** One frame on a control or bulk stream. The keys are short because every message carries them. */
export type Envelope =
  | { readonly hello: WireHello }
  /** The dialer has accepted the other side's hello: the link is up. */
  | { readonly go: 1 }
  | { readonly bye: string }
  | { readonly ping: number }
  | { readonly pong: number }
  /** A one-way mesh message: topic and body. */
  | { readonly t: string; readonly b: Wire }
  /** A mesh RPC request: id, method and body. */
  | { readonly q: number; readonly m: string; readonly b: Wire }
  /** Response to the request with this id: a body or an error. */
  | { readonly a: number; readonly b: Wire }
  | { readonly a: number; readonly e: object }
  /** Cancels the request with this id. */
  | { readonly c: number };

const Handshake = lazyValidator(
  Type.Union([
    Type.Object({ hello: WireHello }),
    Type.Object({ go: Type.Literal(1) }),
    Type.Object({ bye: Type.String({ maxLength: 64 }) }),
    Type.Object({ ping: Type.Integer() }),
    Type.Object({ pong: Type.Integer() }),
  ]),
);

/** Parses a mesh frame; null if invalid. Messages are the hot path, so they are checked first, by hand. */
export function readEnvelope(value: unknown): Envelope | null {
  if (value === null || typeof value !== "object" || Array.isArray(value)) return null;
  const fields = value as Record<string, unknown>;
  const ok =
    typeof fields["t"] === "string"
      ? "b" in fields
      : "q" in fields
        ? isId(fields["q"]) && typeof fields["m"] === "string" && "b" in fields
        : "a" in fields
          ? isId(fields["a"]) && ("b" in fields || (typeof fields["e"] === "object" && fields["e"] !== null))
          : "c" in fields
            ? isId(fields["c"])
            : Handshake.Check(value);
  return ok ? (value as Envelope) : null;
}

function isId(value: unknown): value is number {
  return Number.isSafeInteger(value);
}

export function toHello(wire: WireHello, receivedAt: EpochMs): Hello {
  return {
    clusterId: wire.cluster_id,
    incarnation: wire.incarnation,
    ...(wire.lineage === undefined ? {} : { lineage: wire.lineage }),
    protocol: wire.protocol,
    software: wire.software,
    clockMs: wire.clock_ms,
    heardAtMs: receivedAt,
    meshAddrs: wire.mesh_addrs,
  };
}

/** Converts a peer's error response to an `AppError`. Unknown error kinds become `peer_refused`. */
export function readRefusal(peer: string, value: object): AppError {
  const { kind, facts } = value as { readonly kind?: unknown; readonly facts?: unknown };
  if (typeof kind === "string" && isErrorKind(kind) && facts !== null && typeof facts === "object") {
    try {
      return AppError.of({ kind, facts } as Parameters<typeof AppError.of>[0]);
    } catch {
      // The error's fields have an unexpected shape; fall back to `peer_refused`.
    }
  }
  return new AppError("peer_refused", {
    peer,
    reason: "an error that this version of muster does not recognize",
  });
}
