import type { FastifyContextConfig } from "fastify";

import { CHANGES_CLUSTER, CHANGES_REGISTRY, READS_REGISTRY } from "#agent/api/gate.ts";

/** Answered to anybody, always: probes and joiners have no credentials. */
export const OPEN: FastifyContextConfig = {
  dialect: "native",
  gate: { before: "any", auth: "open", needs: "nothing" },
};

/** Asked by load balancers and watchdogs every few seconds. */
export const PROBE: FastifyContextConfig = { ...OPEN, routine: "probe" };

/** About this host alone, with a cluster or without. */
export const ON_SOCKET: FastifyContextConfig = {
  dialect: "native",
  gate: { before: "any", auth: "write", needs: "nothing", callers: "socket" },
};

/** Any user; before there is a cluster, callers on this host. */
export const READ: FastifyContextConfig = {
  dialect: "native",
  gate: { before: "any", auth: "read", needs: "nothing" },
};

export const READ_CLUSTER: FastifyContextConfig = { dialect: "native", gate: READS_REGISTRY };
export const WRITE: FastifyContextConfig = { dialect: "native", gate: CHANGES_REGISTRY };
/** What takes a vote or leadership before it is committed. */
export const WRITE_CLUSTER: FastifyContextConfig = { dialect: "native", gate: CHANGES_CLUSTER };
/**
 * For administrators: a backup, which holds password verifiers, or the end of a split. Without a majority only on the unix socket.
 */
export const WITHOUT_MAJORITY: FastifyContextConfig = {
  dialect: "native",
  gate: { before: "member", auth: "write", needs: "nothing", certain: true },
};

/** For administrators, with a majority or without: what hosts are made to read or to measure. Nothing is changed. */
export const LOOK_INSIDE: FastifyContextConfig = {
  dialect: "native",
  gate: { before: "any", auth: "write", needs: "nothing" },
};

// Who leads, who lives and what hosts have is not in the registry.
export const READ_MEMBERS: FastifyContextConfig = {
  ...READ_CLUSTER,
  shows: { topics: ["members", "groups"], partly: true },
};
export const READ_HOSTS: FastifyContextConfig = { ...READ, shows: { topics: ["members"], partly: true } };
export const READ_SERVICES: FastifyContextConfig = {
  ...READ_CLUSTER,
  shows: { topics: ["serviceClusters", "members"], partly: true },
};
export const READ_SETTINGS: FastifyContextConfig = {
  ...READ_CLUSTER,
  shows: { topics: ["cluster"] },
};
export const READ_STATUS: FastifyContextConfig = {
  ...READ,
  shows: { topics: ["cluster", "members"], partly: true },
};
