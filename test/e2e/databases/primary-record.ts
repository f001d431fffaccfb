import { expect } from "vitest";

import type { Primary } from "#shared/registry/records/replica-set-primary.ts";
import type { AgentProcess } from "#test/support/fleet/agent-processes.ts";

/** Returns the registry record that names the node as primary, including its in-sync replicas, from a backup. */
export async function primaryRecordOf(agent: AgentProcess, uuid: string): Promise<Primary | undefined> {
  const { status, text } = await agent.get("/muster/v1/backup");
  expect(status, text).toBe(200);
  const { masters } = JSON.parse(text.slice(text.indexOf("\n"))) as { masters: readonly Primary[] };
  return masters.find(({ node }) => node === uuid);
}
