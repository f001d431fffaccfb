import type { ApiDeps, Jobs } from "#agent/api/ports.ts";

export interface SenlinDeps extends Pick<ApiDeps, "commands" | "queries" | "clock"> {
  readonly jobs: Jobs;
  /** Whether a cluster that still has policies or receivers can be deleted. */
  readonly deletesInUse: () => boolean;
}
