import { Type, type Static } from "typebox";

export const BALANCER_PROBLEMS_MAX = 16;
export const BALANCER_FAILURE_CHARS_MAX = 300;

/** What a host's load balancer does at present. Absent if there is nothing to report. */
export const BalancerReport = Type.Object({
  /** The thumbprint of the ACME account whose challenges the host serves on port 80. */
  thumbprint: Type.Optional(Type.String({ maxLength: 64 })),
  /** The ports on which it cannot listen, each with the system's error code. */
  blocked: Type.Array(Type.Object({ port: Type.Integer(), code: Type.String({ maxLength: 32 }) }), {
    maxItems: BALANCER_PROBLEMS_MAX,
  }),
  /** The IDs of the groups that have instances to serve, of which none passes the load balancer's check. */
  unserved: Type.Array(Type.String({ maxLength: 64 }), { maxItems: BALANCER_PROBLEMS_MAX }),
  /** Why the load balancer does not run its current configuration. */
  failure: Type.Optional(Type.String({ maxLength: BALANCER_FAILURE_CHARS_MAX })),
  /** Set if that is because HAProxy rejects it. */
  isRejected: Type.Optional(Type.Literal(true)),
});
export type BalancerReport = Readonly<Static<typeof BalancerReport>>;
