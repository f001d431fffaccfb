import type { FastifyRequest } from "fastify";

import { type Microversion, isAtLeast, type Service } from "#agent/api/openstack/microversions.ts";

export const CLUSTERING: Service = {
  name: "clustering",
  min: { major: 1, minor: 0 },
  max: { major: 1, minor: 14 },
};

export function versionOf({ microversion }: FastifyRequest): Microversion {
  return microversion ?? CLUSTERING.min;
}

export function hasMicroversion(request: FastifyRequest, minor: number): boolean {
  return isAtLeast(versionOf(request), { major: 1, minor });
}
