import { hasOwnNetwork } from "#shared/model/container-network.ts";
import { balancerBindingOf, BALANCERS_OFF } from "#shared/scaling-groups/balancer-hosts.ts";
import { balancingOf } from "#shared/scaling-groups/effective-policies.ts";
import { canonicalJson } from "#shared/lib/canonical-json.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { identifiedBy, requestedLoss, sideEffectLoss, type Loss } from "#shared/model/data-loss-warning.ts";
import { BACKUP_KEEP_DAYS_DEFAULT, type SettingValue } from "#shared/model/settings.ts";
import { membersByUid } from "#shared/registry/queries/members.ts";
import { assignedSettings } from "#shared/registry/queries/settings.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { sitesOf } from "#shared/registry/queries/sites.ts";
import { backupIntervalOf } from "#shared/registry/queries/backup-intervals.ts";
import {
  IMAGE_RETENTION_SETTING,
  removesImageVersions,
  UNUSED_VERSIONS_KEPT,
} from "#shared/registry/queries/image-retention.ts";
import { hasDatabases } from "#shared/registry/queries/databases.ts";

type State = Readonly<RegistryState>;
/** Whether a host's own file, environment or flags override a setting. False if that is unknown. */
export type IsOverridden = (host: MemberId, key: string) => boolean;

/** A setting's change on some hosts. Undefined stands for the default. */
interface Change {
  readonly from: SettingValue | undefined;
  readonly to: SettingValue | undefined;
  readonly hosts: string;
}

interface Rule {
  /** Whether any workload depends on the setting. */
  readonly matters: (state: State) => boolean;
  readonly lossOf: (change: Change, state: State) => Loss | false;
}

const hasBackups = (state: State): boolean =>
  hasDatabases(state) || state.instances.values().some((one) => backupIntervalOf(one));
const hasBalancers = (state: State): boolean =>
  state.addresses.size > 0 ||
  sitesOf(state).length > 0 ||
  state.scalingGroups.keys().some((id) => balancingOf(state, id) !== null);

const BACKUP_LOCATION: Rule = {
  matters: hasBackups,
  lossOf: ({ hosts }) =>
    requestedLoss(
      "data",
      `The backup location of ${hosts} changes. Earlier backups cannot be restored until you copy them there.`,
    ),
};

function listener(matters: Rule["matters"], what: string): Rule {
  return {
    matters,
    lossOf(change) {
      const [from, to] = [change.from, change.to].map((one) =>
        one === undefined ? undefined : [one].flat(),
      );
      if (to?.includes("0.0.0.0") || from?.every((address) => to?.includes(address))) return false;
      const rest = to?.length === 0 ? "" : `, except at ${to?.join(", ") ?? "the default addresses"}`;
      return requestedLoss("writes", `Clients can no longer reach ${what} on ${change.hosts}${rest}.`);
    },
  };
}

const BALANCERS = listener(hasBalancers, "the load balancers");

const RULES: Readonly<Record<string, Rule>> = {
  "database.backup_keep_days": {
    matters: hasBackups,
    lossOf: ({ from = BACKUP_KEEP_DAYS_DEFAULT, to = BACKUP_KEEP_DAYS_DEFAULT, hosts }) =>
      Number(to) < Number(from) &&
      sideEffectLoss(
        `The next backup on ${hosts} deletes the backups that are older than ${to === 1 ? "a day" : `${Number(to)} days`}.`,
      ),
  },
  "database.backup_encryption_key_file": {
    matters: (state) => hasDatabases(state) || state.instances.values().some(({ kind }) => kind === "vm"),
    lossOf: ({ from, to, hosts }) =>
      to === undefined
        ? sideEffectLoss(
            `New backups on ${hosts} are not encrypted, and encrypted ones cannot be restored there.`,
          )
        : from !== undefined &&
          requestedLoss(
            "data",
            `Earlier backups cannot be restored on ${hosts} unless ${String(to)} holds their keys.`,
          ),
  },
  "database.backup_interval_h": {
    matters: hasDatabases,
    lossOf: ({ to, hosts }) =>
      to === 0 && requestedLoss("data", `Automatic database backups stop on ${hosts}.`),
  },
  [IMAGE_RETENTION_SETTING]: {
    matters: ({ images }) => images.values().some(({ expires }) => expires),
    lossOf: ({ from, to }, state) =>
      removesImageVersions(state, to) &&
      !removesImageVersions(state, from) &&
      requestedLoss(
        "data",
        `Of the unused image versions that a manifest added, only the ${UNUSED_VERSIONS_KEPT} newest of each image stay.`,
      ),
  },
  "database.backup_path": BACKUP_LOCATION,
  "database.backup_s3_endpoint": BACKUP_LOCATION,
  "database.backup_s3_bucket": BACKUP_LOCATION,
  "database.backup_s3_prefix": BACKUP_LOCATION,
  "database.port_listen": listener(hasDatabases, "the databases' ports"),
  "database.health_listen": listener(hasDatabases, "the databases' health checks"),
  "sentinel.listen": listener(hasDatabases, "Sentinel"),
  "sentinel.password_file": {
    matters: hasDatabases,
    lossOf: ({ to, hosts }) =>
      to !== undefined &&
      requestedLoss("writes", `Sentinel on ${hosts} refuses clients without the password in ${String(to)}.`),
  },
  workload_ports_from: {
    matters: (state) => hasDatabases(state) || state.instances.size > 0,
    lossOf({ from = [], to = [], hosts }) {
      const dropped = [from].flat().filter((one) => one !== "members" && ![to].flat().includes(one));
      return (
        dropped.length > 0 &&
        requestedLoss(
          "writes",
          `Clients in ${dropped.join(", ")} can no longer connect to the private ports on ${hosts}.`,
        )
      );
    },
  },
  workload_network: {
    matters: (state) => state.instances.values().some(hasOwnNetwork),
    lossOf: ({ to = "auto" }) =>
      to !== "auto" &&
      requestedLoss("writes", `All containers restart at once, unless their addresses are in ${String(to)}.`),
  },
  balancer_listen: {
    ...BALANCERS,
    lossOf({ from, to, hosts }, state) {
      const byDefault = [...state.scalingGroups.values()].flatMap((cluster) => {
        const binding = balancerBindingOf(cluster);
        return binding === undefined ? [] : [binding.usesDefaultHosts === true];
      });
      if (state.addresses.size > 0) byDefault.push(true);
      // Without the setting, a host runs only the load balancers that use default hosts.
      const before = from ?? (byDefault.includes(true) ? undefined : BALANCERS_OFF);
      const after = to ?? (byDefault.includes(false) ? BALANCERS_OFF : undefined);
      if (before === BALANCERS_OFF) return false;
      return BALANCERS.lossOf({ from: before, to: after === BALANCERS_OFF ? [] : after, hosts }, state);
    },
  },
};

/** Compares each host's effective settings, which also change with its group. */
export function settingLosses(before: State, after: State, isOverridden: IsOverridden): Loss[] {
  const assigned = membersByUid(before).map((member) => ({
    member,
    former: assignedSettings(before, member),
    next: assignedSettings(after, after.members.get(member.peer) ?? member),
  }));
  return Object.entries(RULES).flatMap(([key, { matters, lossOf }]) => {
    const changed = assigned
      .map(({ member, former, next }) => ({ member, from: former[key]?.value, to: next[key]?.value }))
      .filter(({ from = null, to = null }) => canonicalJson(from) !== canonicalJson(to));
    if (changed.length === 0 || !matters(before)) return [];
    const affected = changed.filter(
      (one) => lossOf({ ...one, hosts: "" }, before) && !isOverridden(one.member.peer, key),
    );
    return [...Map.groupBy(affected, ({ to = null }) => canonicalJson(to)).values()].flatMap((all) => {
      const names = all.map(({ member }) => member.name);
      const loss = lossOf({ from: all[0]?.from, to: all[0]?.to, hosts: formatNameList(names) }, before);
      return loss ? identifiedBy(loss, loss.text, names) : [];
    });
  });
}
