import { expect, test } from "vitest";

import { epochMs } from "#shared/lib/time.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { changeOf, fieldsOf, metadataOf } from "#shared/registry/level-6/instance-metadata.ts";
import { endOfWait } from "#shared/registry/queries/awaited-data.ts";
import { checkRulesLevel } from "#shared/registry/rules-level-requirements.ts";
import { decodeState, encodeState } from "#shared/registry/snapshot-codec.ts";
import { stateHash } from "#shared/registry/state-hash.ts";
import { makeInstanceSpec, withHosts } from "#test/support/instances/instance-builders.ts";
import { raiseTo, withOlderHosts } from "#test/support/level-6-log.ts";
import type { RegistryLog } from "#test/support/registry-log.ts";

const creation = (metadata: Record<string, string>) => ({
  ...makeInstanceSpec(1, { metadata }),
  nics: [],
  host: "peer-1",
});
const instanceOf = ({ state }: RegistryLog) => state.instances.get("i-1") ?? expect.unreachable();

function withMetadata(metadata: Record<string, string>): RegistryLog {
  const log = withOlderHosts(1);
  log.must({ type: "instance.create", ...creation(metadata) });
  return log;
}

const TASK = { kind: "task", id: "t", name: "mail" } as const;
const RELEASE = { kind: "release", workload: "instance", id: "u", name: "db" } as const;

test.each([
  [{}, {}],
  [
    { elastic_node: "n", awaits_data: "down" },
    { owner: { kind: "node", id: "n" }, awaitsData: "down" },
  ],
  [
    { "muster.task": "mail", "muster.owner": "task:t", before_release_started: "true" },
    { owner: { kind: "run", of: TASK }, oneOffStarted: true },
  ],
])("the metadata %j means the same before and after the raise", (metadata, fields) => {
  const log = withMetadata(metadata);
  const { metadata: _metadata, ...others } = { metadata, ...instanceOf(log) };
  expect(fieldsOf(instanceOf(log))).toEqual(fields);
  raiseTo(log, 7);
  expect(instanceOf(log)).toEqual({ ...others, ...fields });
  expect(stateHash(decodeState(encodeState(log.state)))).toBe(stateHash(log.state));
});

test("0.6.0 finds its keys in the metadata of a new one-off instance", () => {
  expect([TASK, RELEASE, { ...TASK, kind: "group" } as const].map(metadataOf)).toEqual([
    { "muster.task": "mail", "muster.owner": "task:t" },
    { before_release: "db", "muster.owner": "instance:u" },
    { "muster.command_of": "mail" },
  ]);
});

test("the raise gives a command's instance the ID of its group, which only the run has", () => {
  const log = withMetadata({ "muster.command_of": "web" });
  const of = { kind: "group", id: "g", name: "web" };
  log.state.runs.set(1, { id: 1, owner: of, instance: { uuid: "i-1" } } as never);
  raiseTo(log, 7);
  expect(instanceOf(log).owner).toEqual({ kind: "run", of });
});

test.each([6, 7])("at level %i, a start and the end of a wait are recorded, and the owner stays", (level) => {
  const log = withMetadata({ ...metadataOf(TASK), awaits_data: "up" });
  raiseTo(log, level);
  const commit = (command: Command) => {
    expect(checkRulesLevel(log.state, command, epochMs(0))).toBeNull();
    log.must(command);
  };
  commit({ type: "instance.change", uuid: "i-1", ...changeOf(instanceOf(log), { one_off_started: true }) });
  expect(fieldsOf(instanceOf(log))).toMatchObject({ oneOffStarted: true, awaitsData: "up" });
  commit(endOfWait(instanceOf(log)));
  const { owner, oneOffStarted, awaitsData } = fieldsOf(instanceOf(log));
  expect([owner, oneOffStarted, awaitsData]).toEqual([{ kind: "run", of: TASK }, true, undefined]);
});

test("at level 7, no command of an instance gives it an owner", () => {
  const log = withHosts(1);
  const claims = { owner: { kind: "run", of: TASK }, metadata: metadataOf(TASK) };
  log.must({ type: "instance.create", ...creation({}), ...claims });
  log.must({ type: "instance.change", uuid: "i-1", vcpus: 2, ...claims });
  expect(fieldsOf(instanceOf(log))).not.toHaveProperty("owner");
});
