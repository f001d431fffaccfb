import { Type, type Static } from "typebox";

import type { Protocol } from "./network-plan.ts";

const PUBLISHED_PORTS_MAX = 64;
const PUBLICATION = /^(127\.0\.0\.1:(?=\d+:))?(?:(\d{1,5}):)?(\d{1,5})(?:\/([tT][cC][pP]|[uU][dD][pP]))?$/;

export const Publish = Type.Array(
  Type.Union([Type.Integer({ minimum: 1, maximum: 65_535 }), Type.String({ pattern: PUBLICATION.source })], {
    description: "a port such as 22, 2222:22, 53:53/udp or 127.0.0.1:8080:80",
  }),
  { maxItems: PUBLISHED_PORTS_MAX, description: "The ports of a container that every host serves." },
);
export type Publish = Static<typeof Publish>;

/** A port of the hosts that leads `to` a container's. */
export interface Publication {
  readonly protocol: Protocol;
  readonly port: number;
  readonly to: number;
  readonly isLoopback: boolean;
}

export function parsePublish(publish: Readonly<Publish> = []): Publication[] {
  return publish.map((item) => {
    const [, loopback, port, to, protocol = "tcp"] = PUBLICATION.exec(String(item)) ?? [];
    return {
      protocol: protocol.toLowerCase() === "udp" ? "udp" : "tcp",
      port: Number(port ?? to),
      to: Number(to),
      isLoopback: loopback !== undefined,
    };
  });
}

/** Identifies the port of the hosts, as in `2222/tcp`. */
export const hostPortOf = ({ port, protocol }: Pick<Publication, "port" | "protocol">): string =>
  `${port}/${protocol}`;

export function whyInvalidPublish(publish: Readonly<Publish>): string | null {
  const all = parsePublish(publish);
  if (!all.flatMap(({ port, to }) => [port, to]).every((port) => port >= 1 && port <= 65_535))
    return "ports must be from 1 to 65535";
  const twice = all.map(hostPortOf).find((one, at, ports) => ports.indexOf(one) !== at);
  return twice === undefined ? null : `names the port ${twice} twice`;
}
