import { readFile } from "node:fs/promises";

import { Type, type Static } from "typebox";
import { Value } from "typebox/value";

import { Attachments } from "#shared/cluster/network/attachments.ts";
import { tryParseJson } from "#shared/lib/json.ts";
import type { NetworkPlan } from "#shared/model/network-plan.ts";

const Texts = Type.Array(Type.String());

/** What a host stores of its network, since it knows less just after a start. See `NetworkFacts`. */
const NetworkMemory = Type.Object({
  /** The range that the host has chosen, until the cluster has one. */
  range: Type.Union([Type.String(), Type.Null()]),
  attachments: Attachments,
  proven: Texts,
  narrow: Texts,
  known: Type.Record(Type.String(), Type.String()),
  addresses: Type.Record(Type.String(), Type.Unsafe<readonly string[]>(Texts)),
  /** The last plan. The root helper checks it. */
  plan: Type.Union([Type.Unsafe<NetworkPlan>(Type.Object({})), Type.Null()]),
});
export type NetworkMemory = Readonly<Static<typeof NetworkMemory>>;

export const NO_MEMORY: NetworkMemory = {
  range: null,
  attachments: {},
  proven: [],
  narrow: [],
  known: {},
  addresses: {},
  plan: null,
};

export async function readNetworkMemory(file: string): Promise<NetworkMemory> {
  const stored = tryParseJson(await readFile(file, "utf8").catch(() => ""));
  return Value.Check(NetworkMemory, stored) ? stored : NO_MEMORY;
}
