import type { ApiDeps, Jobs } from "#agent/api/ports.ts";

export type RedisDeps = Pick<ApiDeps, "commands" | "queries" | "clock"> & {
  readonly jobs: Jobs;
  readonly secrets: { encrypt(secret: string, what: string): Promise<string> };
};
