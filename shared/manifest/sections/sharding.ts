import type { Manifest } from "#shared/contract/manifest.ts";
import { formatBytes } from "#shared/lib/human-readable-format.ts";
import { withoutSecrets } from "#shared/lib/mask-secrets.ts";
import type { Steps } from "#shared/lib/time-slicing.ts";
import { invalid, type Draft } from "#shared/manifest/draft.ts";
import { compact, diff, isSame, stepsOf, unmask, type Section } from "#shared/manifest/section.ts";
import { BUCKETS_DEFAULT, type RebalancerOptions } from "#shared/model/sharding.ts";
import { fnv1a64 } from "#shared/registry/fnv-hash.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import { routersOf, shardsOf } from "#shared/registry/queries/sharding.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { databasesSection } from "./databases.ts";

type State = Readonly<RegistryState>;
type ShardingSpec = NonNullable<Manifest["sharding"]>;
type Rebalancer = NonNullable<ShardingSpec["rebalancer"]>;

type Settings = {
  readonly buckets: number;
  readonly application: { readonly text: string } | null;
  readonly rebalancer: Rebalancer;
};

/** vshard's name for each of the manifest's rebalancer options. */
const VSHARD_NAMES = {
  mode: "rebalancer_mode",
  max_sending: "rebalancer_max_sending",
  max_receiving: "rebalancer_max_receiving",
  disbalance_threshold: "rebalancer_disbalance_threshold",
  send_timeout_s: "rebalancer_bucket_send_timeout",
} as const satisfies Record<keyof Rebalancer, keyof RebalancerOptions>;
const OPTION_NAMES = Object.keys(VSHARD_NAMES) as (keyof Rebalancer)[];

/** Returns the settings that the shards run with; null while sharding is off. */
function describe(state: State): Settings | null {
  const [sharding] = appliedConfiguration(state)?.shardings ?? [];
  if (sharding === undefined) return null;
  const { bucketCount, application, rebalancer = {} } = sharding;
  return {
    buckets: bucketCount,
    application: application === undefined ? null : { text: application },
    rebalancer: compact(Object.fromEntries(OPTION_NAMES.map((one) => [one, rebalancer[VSHARD_NAMES[one]]]))),
  };
}

function desiredOf(state: State, spec: ShardingSpec, before: Settings | null): Settings {
  const { application = null, rebalancer = {} } = spec;
  const path = ["sharding", "application"];
  if (typeof application === "string")
    throw invalid(path, "must be a map with the text; only the command line reads local files");
  if (application?.text.trim() === "") throw invalid(path, "is empty; to remove the application, omit it");
  const stored = before?.application;
  return {
    buckets: spec.buckets ?? before?.buckets ?? appliedConfiguration(state)?.buckets ?? BUCKETS_DEFAULT,
    application: unmask(path, application, stored, stored && withoutSecrets(stored)),
    rebalancer,
  };
}

/** A plan identifies the application's source, which is too long to show and may hold passwords. */
function summaryOf({ application, ...others }: Settings) {
  if (application === null) return others;
  const size = formatBytes(new TextEncoder().encode(application.text).length);
  return { ...others, application: `${size}, checksum ${fnv1a64(application.text)}` };
}

function planSharding(draft: Draft, spec: ShardingSpec): void {
  const { state } = draft;
  const before = describe(state);
  const desired = desiredOf(state, spec, before);
  const fields = diff(before && summaryOf(before), summaryOf(desired));
  if (fields.length === 0) return;
  const applied = appliedConfiguration(state);
  const reshards = applied?.buckets !== undefined && applied.buckets !== desired.buckets;
  if (reshards && before !== null && shardsOf(state).length + routersOf(applied).length > 0)
    throw invalid(
      ["sharding", "buckets"],
      `must stay ${applied.buckets}, the number that the data is spread over, until all shards and routers are deleted`,
    );
  // Only the fields that differ are sent, so that the others keep their staged values.
  const options = OPTION_NAMES.filter((one) => before?.rebalancer[one] !== desired.rebalancer[one]).map(
    (one) => [VSHARD_NAMES[one], desired.rebalancer[one] ?? null] as const,
  );
  const change = {
    ...(before?.buckets !== desired.buckets && { bucket_count: desired.buckets, force: reshards }),
    ...(!isSame(before?.application, desired.application) && {
      application: desired.application?.text ?? "",
    }),
    rebalancer: Object.fromEntries(options),
  };
  draft.add({
    action: before === null ? "create" : "change",
    kind: "sharding",
    name: "",
    fields,
    path: ["sharding"],
    steps: stepsOf([{ type: "sharding.change", ...change }]),
    needsForce: reshards,
  });
}

/**
 * Plans the databases and the sharding. New shards need the changed application and bucket count. But sharding is
 * turned on after they all exist, so that each gets its share of the buckets without a rebalancing.
 */
export function* applyDatabasesAndSharding(draft: Draft, manifest: Manifest): Steps<void> {
  const { sharding } = manifest;
  const isOn = describe(draft.state) !== null;
  if (sharding !== undefined && isOn) yield planSharding(draft, sharding);
  yield* databasesSection.apply?.(draft, manifest) ?? [];
  if (sharding !== undefined && !isOn) yield planSharding(draft, sharding);
}

export const shardingSection: Section = {
  key: "sharding",
  export({ view: { registry }, showsSecrets }) {
    const settings = describe(registry);
    if (settings === null) return {};
    return compact(showsSecrets ? settings : withoutSecrets(settings));
  },
};
