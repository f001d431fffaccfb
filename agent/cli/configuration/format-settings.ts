import { formatTime, table } from "#agent/cli/output/format-table.ts";
import type {
  HostSettings,
  HostSettingsList,
  SettingsHistory,
  SettingsOutcome,
  StoredSettings,
} from "#shared/contract/settings.ts";
import { escapeControls } from "#shared/lib/escape-control-chars.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";

type Setting = HostSettings["settings"][number];
/** A value and its origin, with the hosts that have both. */
type Variant = Setting & { readonly hosts: readonly string[] };

const LOCAL_ORIGINS = ["file", "environment", "flag"];
const BACKUP_LOCATION = /^database\.backup_(?:path|s3_(?:endpoint|bucket|prefix))$/;

export function formatEffective({ settings, problems }: HostSettings): string {
  return withNotes(
    table(["SETTING", "VALUE", "ORIGIN"], settings.map(rowOf)),
    problems.map((problem) => `Not applied: ${problem}`),
  );
}

export function formatStored({ settings }: StoredSettings): string {
  if (settings.length === 0) return "no settings are stored; set one with `muster config set KEY=VALUE`";
  return table(
    ["SCOPE", "SETTING", "VALUE"],
    settings.map(({ scope, key, value }) => [scope, key, formatValue(value)]),
  );
}

export function formatHistory({ revisions }: SettingsHistory): string {
  if (revisions.length === 0) return "the settings have never been changed";
  const rows = revisions.flatMap(({ revision, at_ms, by, changes }) =>
    changes.map(({ scope, key, from, to }) => [
      String(revision),
      formatTime(at_ms),
      by,
      scope,
      key,
      formatValue(from),
      formatValue(to),
    ]),
  );
  return table(["REVISION", "TIME", "BY", "SCOPE", "SETTING", "FROM", "TO"], rows);
}

/** Omits settings that describe one host, and defaults, which may derive from those. */
export function differencesOf({ hosts, unreachable }: HostSettingsList) {
  const differs = (variants: readonly Variant[]): boolean =>
    new Set(variants.map(({ value }) => formatValue(value))).size > 1 &&
    variants.some(({ origin, host_only }) => origin !== "default" && !host_only);
  return { differences: variantsByKey(hosts).filter(differs).flat(), unreachable };
}

export function formatDifferences({ differences, unreachable }: ReturnType<typeof differencesOf>): string {
  return withNotes(
    differences.length === 0 ? "the hosts have the same settings" : variantsTable(differences),
    [unreachable.length > 0 && `No response from ${formatNameList(unreachable)}.`],
  );
}

export function formatOutcome({ revision, changed, hosts, unreachable }: SettingsOutcome): string {
  const variants = variantsByKey(hosts).flat();
  const overriding = new Set(
    variants.flatMap((one) => (LOCAL_ORIGINS.includes(one.origin) ? one.hosts : [])),
  );
  const head = changed === 0 ? "the stored settings are unchanged" : `saved revision ${revision}`;
  return withNotes(variants.length === 0 ? head : `${head}\n\n${variantsTable(variants)}`, [
    overriding.size > 0 &&
      `A host's own settings take precedence. On ${formatNameList([...overriding])}, remove the setting and run \`systemctl reload muster\`.`,
    variants.some((one) => one.needs_restart) &&
      "To apply what needs a restart, run `muster restart --rolling`.",
    changed > 0 &&
      variants.some(({ key }) => BACKUP_LOCATION.test(key)) &&
      "Existing backups stay at the previous location, and are listed again once you copy them.",
    unreachable.length > 0 &&
      `No response from ${formatNameList(unreachable)}. A host applies its settings when it returns.`,
    ...hosts.flatMap(({ host, problems }) => problems.map((problem) => `Not applied on ${host}: ${problem}`)),
  ]);
}

function variantsByKey(hosts: HostSettingsList["hosts"]): Variant[][] {
  const variants = new Map<string, Setting & { readonly hosts: string[] }>();
  for (const { host, settings } of hosts)
    for (const setting of settings) {
      const id = JSON.stringify(setting);
      const variant = variants.get(id) ?? { ...setting, hosts: [] };
      variant.hosts.push(host);
      variants.set(id, variant);
    }
  return [...Map.groupBy(variants.values(), ({ key }) => key).values()];
}

function variantsTable(variants: readonly Variant[]): string {
  return table(
    ["SETTING", "VALUE", "ORIGIN", "HOSTS"],
    variants.map((one) => [...rowOf(one), formatNameList(one.hosts)]),
  );
}

function rowOf({ key, value, origin, needs_restart }: Setting): string[] {
  return [key, formatValue(value), needs_restart ? `${origin} (needs a restart)` : origin];
}

function formatValue(value: Setting["value"]): string {
  return value === null ? "-" : String(value) || "(empty)";
}

function withNotes(text: string, notes: readonly (string | false)[]): string {
  const lines = notes.filter((note) => note !== false).map(escapeControls);
  return lines.length === 0 ? text : `${text}\n\n${lines.join("\n")}`;
}
