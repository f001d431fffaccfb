import { Type, type Static } from "typebox";

// The parts of /v1/bootstrap responses (docs/reference/api/redis.md) that the CLI reads. The schemas are deliberately loose:
// unknown states and steps are displayed as received.

/** Prefix of every join token, so that people and secret scanners recognize it. */
export const JOIN_TOKEN_PREFIX = "muster1.";

const Step = Type.Object({
  name: Type.String(),
  /** State of the bootstrap step: `running`, `done` or `failed`. */
  state: Type.String(),
  start_time: Type.Optional(Type.String()),
  end_time: Type.Optional(Type.String()),
});
export type BootstrapStep = Static<typeof Step>;

const ErrorDetails = Type.Object({
  message: Type.Optional(Type.String()),
  /** For `repair_required`: the uid of the failed member that this host could replace. */
  replace_candidate: Type.Optional(Type.Integer()),
});

/** Response to GET /v1/bootstrap: the host's bootstrap status. Times are whole seconds, UTC. */
export const BootstrapResponse = Type.Object({
  bootstrap_status: Type.Object({
    state: Type.String(),
    reason: Type.Optional(Type.String()),
    start_time: Type.Optional(Type.String()),
    end_time: Type.Optional(Type.String()),
    error_code: Type.Optional(Type.String()),
    error_details: Type.Optional(ErrorDetails),
    steps: Type.Optional(Type.Array(Step)),
  }),
  local_node_info: Type.Optional(
    Type.Object({ uid: Type.Optional(Type.Union([Type.Integer(), Type.Null()])) }),
  ),
});
export type BootstrapResponse = Static<typeof BootstrapResponse>;

/** Body of every error response under /v1/bootstrap. */
export const BootstrapErrorBody = Type.Object({
  error_code: Type.String(),
  description: Type.Optional(Type.String()),
  error_details: Type.Optional(ErrorDetails),
});

const RecoveryCandidate = Type.Object({
  /** Source of this registry copy: `store`, `file` or `agent`. */
  source: Type.String(),
  where: Type.String(),
  cluster_id: Type.String(),
  cluster_name: Type.String(),
  incarnation: Type.Integer(),
  term: Type.Integer(),
  index: Type.Integer(),
  /** Time of the registry copy's last log entry, in whole seconds, UTC. */
  time: Type.String(),
  /** Time since this registry copy was last known to be up to date; null if it never was. */
  age_ms: Type.Union([Type.Number(), Type.Null()]),
});
export type RecoveryCopy = Static<typeof RecoveryCandidate>;

/** POST /v1/bootstrap/validate/recover_cluster: what the recovery would do. */
export const RecoveryOutline = Type.Object({
  /** Registry copies to recover from, best first. */
  candidates: Type.Array(RecoveryCandidate),
  chosen: RecoveryCandidate,
  incarnation: Type.Integer(),
  uid: Type.Integer(),
  rejoin: Type.Array(Type.Object({ uid: Type.Integer(), name: Type.String() })),
  unreachable: Type.Array(Type.Object({ address: Type.String(), cause: Type.String() })),
  losses: Type.Array(Type.String()),
  /** Doubts about a backup from a backup store. */
  warnings: Type.Optional(Type.Array(Type.String())),
});
export type RecoveryOutline = Static<typeof RecoveryOutline>;

export { S3_DEFAULTS, type RecoveryStore } from "#shared/model/registry-backups.ts";
