import type { StepWish } from "#shared/jobs/wish.ts";
import { nearest } from "#shared/lib/nearest.ts";
import { parametersOf, typedParameters } from "#shared/model/hypervisor-parameters.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import type { ConnectedCard } from "./cards.ts";
import { heardFrom, type Scene } from "./scene.ts";
import { hostOf, MAKE_MS_MAX, onHost } from "./steps.ts";
import { shownParamsOf } from "./views.ts";

// What the scripts of Ganeti's OS definitions are told of a virtual machine: ganeti-os-interface(7).

type Texts = Readonly<Record<string, string>>;

/** By this name an agent asks a definition whether it takes these parameters. */
export const VERIFY = "instances.verify";

/** Parameters that every machine takes. */
const OF_MACHINES = new Set(["ssh_key", "user_data", "dns", "guest_port", "port"]);

/** The systems that a definition stands for, as Ganeti names them. A name with a variant stands for that one alone. */
export function systemsOfDefinition(
  name: string,
  variants: readonly string[],
): readonly { readonly name: string; readonly variant: string }[] {
  if (variants.length === 0) return [{ name, variant: "" }];
  const [, named] = name.split(/\+(.*)/);
  if (named !== undefined) return variants.includes(named) ? [{ name, variant: named }] : [];
  return variants.map((variant) => ({ name: `${name}+${variant}`, variant }));
}

/** Those that are the definition's; or what is wrong with the others. @param known null: it is too old to say, and gets none */
export function parametersFor(given: Texts, known: readonly string[] | null): Texts | string {
  if (known === null) return {};
  const unknown = Object.keys(given).find((name) => !known.includes(name) && !OF_MACHINES.has(name));
  if (unknown === undefined)
    return Object.fromEntries(Object.entries(given).filter(([name]) => known.includes(name)));
  const meant = nearest(unknown, [...known, ...OF_MACHINES]);
  return `it has no parameter '${unknown}'${meant === null ? "" : `; did you mean ${meant}?`}`;
}

/** What has to go well before its disks are emptied for this system and these parameters. */
export function verifying(
  scene: Scene,
  instance: Instance,
  changes: Partial<Pick<Instance, "system" | "params">>,
): readonly StepWish[] {
  const { system = instance.system, params = instance.params } = changes;
  const host = hostOf(scene, instance);
  if (host === null) return [];
  // Also with a variant that it does not have, or with none.
  const isNamed = ({ name }: { readonly name: string }): boolean =>
    name.split("+")[0] === system.split("+")[0];
  const offered = heardFrom(scene, host.peer)?.instances?.systems ?? [];
  const meant = offered.find(({ name }) => name === system) ?? offered.find(isNamed);
  if (meant?.verifies !== true) return [];
  return [
    onHost(VERIFY, host, { system, params: shownParamsOf({ ...instance, params }, true) }, MAKE_MS_MAX),
  ];
}

/** The variables that tell of it. */
export function factsOf(
  instance: Instance,
  here: { readonly host: string; readonly cards: readonly ConnectedCard[] },
): Texts {
  const hvparams = parametersOf(instance.hvparams);
  const { memory, vcpus, spindles, autoBalance } = instance;
  return Object.fromEntries([
    ...named("INSTANCE", {
      NAME: instance.name,
      OS: instance.system,
      UUID: instance.uuid,
      CTIME: instance.createdAt / 1000,
      MTIME: instance.changedAt / 1000,
      PRIMARY_NODE: here.host,
      SECONDARY_NODES: "",
      // Its disks are younger than its stay on this host.
      REINSTALL: instance.installed > instance.term ? 1 : null,
    }),
    ...named("INSTANCE_BE", {
      minmem: memory.min,
      maxmem: memory.max,
      vcpus,
      spindle_use: spindles,
      auto_balance: autoBalance,
      always_failover: false,
    }),
    ...named("INSTANCE_HV", typedParameters(hvparams)),
    ...instance.disks.flatMap(({ uuid, name }, place) => named(`DISK_${place}`, { UUID: uuid, NAME: name })),
    ...named("NIC", { COUNT: here.cards.length }),
    ...here.cards.flatMap((card, place) => named(`NIC_${place}`, ofCard(card, hvparams.nic_type))),
  ]);
}

/** Null: there is no such variable. */
type Values = Readonly<Record<string, string | number | boolean | null>>;

function ofCard({ mac, uuid, name, ip, mode, link, network }: ConnectedCard, type: string): Values {
  return {
    MAC: mac,
    UUID: uuid,
    NAME: name,
    IP: ip,
    MODE: mode,
    BRIDGE: mode === "bridged" ? link : null,
    LINK: link || null,
    FRONTEND_TYPE: type,
    ...(network && {
      NETWORK_NAME: network.name,
      NETWORK_UUID: network.uuid,
      NETWORK_TAGS: network.tags.join(" "),
      NETWORK_SUBNET: network.subnet,
      NETWORK_GATEWAY: network.gateway,
      NETWORK_SUBNET6: network.subnet6,
      NETWORK_GATEWAY6: network.gateway6,
      NETWORK_MAC_PREFIX: network.macPrefix,
    }),
  };
}

/** Flags as Python prints them. */
function named(prefix: string, values: Values): (readonly [string, string])[] {
  return Object.entries(values).flatMap(([key, value]) => {
    if (value === null) return [];
    const text = typeof value === "boolean" ? (value ? "True" : "False") : String(value);
    return [[`${prefix}_${key}`, text] as const];
  });
}
