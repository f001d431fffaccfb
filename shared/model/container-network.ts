import { Type, type Static } from "typebox";

// The fields that give a container a network of its own.

export const CONTAINER_PORTS_MAX = 16;
const USES_MAX = 64;

/** The addresses of containers with their own network. agent/privileged/container-network.sh assigns them. */
export const CONTAINER_SUBNET = "169.254.64.0/18";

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
    pattern: String.raw`^(?!localhost$)\w[\w.-]{0,252}$`,
    description: "the name of a database, a scaling group or an instance, which must be a valid host name",
  }),
  {
    maxItems: USES_MAX,
    description: "The databases, scaling groups and instances that a container reaches by name.",
  },
);

export interface NetworkFields {
  readonly container_port?: Static<typeof ContainerPort> | undefined;
  readonly uses?: Static<typeof Uses> | undefined;
}

/** Returns a container's ports. The first is the one for load balancers, health checks and `{ address: NAME }`. */
export function containerPortsOf({ container_port: given = 0 }: NetworkFields): readonly number[] {
  return [given].flat().filter((port) => port > 0);
}

export function hasOwnNetwork(fields: NetworkFields): boolean {
  return containerPortsOf(fields).length > 0 || (fields.uses ?? []).length > 0;
}
