import type { Command } from "#shared/registry/command-catalog.ts";
import { makeCluster, makeMember, RegistryLog } from "./registry-log.ts";

/** Returns `cluster.create` as releases up to 0.6.0 wrote it, which starts a cluster at level 1. */
export function makeOlderCluster(member = makeMember(1)): Command {
  return { ...makeCluster(member), level: undefined } as unknown as Command;
}

/** Builds a registry as a cluster of 0.6.0 has it: created at level 1, and raised to `level` by the frozen rules. */
export function withOlderHosts(count: number, level = 6): RegistryLog {
  const log = new RegistryLog();
  const member = (n: number) => makeMember(n, { software_version: "0.6.0" });
  log.must(makeOlderCluster(member(1)));
  for (let n = 2; n <= count; n += 1) {
    log.must({ type: "member.add", member: member(n) });
    log.must({ type: "member.activate", peer: `peer-${n}` });
  }
  raiseTo(log, level);
  return log;
}

/** Raises the rules level one step at a time. Before the step to level 7, all hosts are upgraded. */
export function raiseTo(log: RegistryLog, level: number): void {
  for (let to = log.state.level + 1; to <= level; to += 1) {
    if (to === 7)
      for (const peer of log.state.members.keys())
        log.must({ type: "member.update", peer, software_version: "0.7.0" });
    log.must({ type: "level.raise", to });
  }
}
