import type { FastifyRequest } from "fastify";

import type { Microversion, Service } from "#agent/api/openstack/microversions.ts";

export const VOLUME: Service = {
  name: "volume",
  aliases: ["volumev3", "block-storage", "block-store"],
  min: { major: 3, minor: 0 },
  max: { major: 3, minor: 70 },
};

export const CLUSTERS_SINCE: Microversion = { major: 3, minor: 7 };
export const REPLICATION_SINCE: Microversion = { major: 3, minor: 26 };
export const BACKEND_STATES_SINCE: Microversion = { major: 3, minor: 49 };

export function versionOf({ microversion }: FastifyRequest): Microversion {
  return microversion ?? VOLUME.min;
}
