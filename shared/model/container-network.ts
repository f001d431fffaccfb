import { Type, type Static } from "typebox";

// The fields of a container in the workloads' network.

export const CONTAINER_PORTS_MAX = 16;
const USES_MAX = 64;
const ALIASES_MAX = 16;
const HOST_NAME = String.raw`^(?!localhost$)\w[\w.-]{0,252}$`;

const SinglePort = Type.Integer({ minimum: 0, maximum: 65_535 });
export const ContainerPort = Type.Union(
  [
    SinglePort,
    Type.Array(Type.Integer({ minimum: 1, maximum: 65_535 }), {
      maxItems: CONTAINER_PORTS_MAX,
      uniqueItems: true,
    }),
  ],
  {
    description: `the TCP port on which a container listens, or a list of up to ${CONTAINER_PORTS_MAX} different ones`,
  },
);

export const Uses = Type.Array(
  Type.String({
    pattern: HOST_NAME,
    description: "the name of a database, a scaling group or an instance, which must be a valid host name",
  }),
  {
    maxItems: USES_MAX,
    description: "The databases, scaling groups and instances that a container reaches by name.",
  },
);

export const Aliases = Type.Array(Type.String({ pattern: HOST_NAME, description: "a valid host name" }), {
  maxItems: ALIASES_MAX,
  description: "Further names under which the containers that use a workload reach it.",
});

export const HostNetwork = Type.Boolean({
  description: "Whether a container shares the network of its host.",
});

export interface NetworkFields {
  readonly container_port?: Static<typeof ContainerPort> | undefined;
  readonly uses?: Static<typeof Uses> | undefined;
}

/** Returns a container's ports. The first is the one for load balancers, health checks and `{ address: NAME }`. */
export function containerPortsOf({ container_port: given = 0 }: NetworkFields): readonly number[] {
  return [given].flat().filter((port) => port > 0);
}

/** Whether an instance has fields that only a container in the workloads' network can have. */
export function namesPortsOrPeers(fields: NetworkFields): boolean {
  return containerPortsOf(fields).length > 0 || (fields.uses ?? []).length > 0;
}

interface Networking {
  readonly kind: string;
  readonly nics: readonly { readonly link: string | null; readonly network: string | null }[];
  readonly host_network?: boolean | undefined;
}

/** Whether an instance is a container in the workloads' network, rather than on a bridge or on its host's. */
export function hasOwnNetwork({ kind, nics, host_network: isOnHost }: Networking): boolean {
  return (
    kind === "container" && isOnHost !== true && nics.every(({ link, network }) => (link ?? network) === null)
  );
}
