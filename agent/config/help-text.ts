import { flagOf, SETTING_KEYS, SETTINGS, type SettingKey } from "./schema.ts";

/** Generates the `--help` text from the settings schema, so that it cannot become outdated. */
export function helpText(): string {
  const rows: (readonly [string, string])[] = [
    [
      "--config FILE",
      "configuration file in JSON, which may contain comments; default: /etc/muster/muster.json when it exists",
    ],
    ...SETTING_KEYS.map((key) => [`${flagOf(key)} ${placeholder(key)}`, describeSetting(key)] as const),
    ["--print-config", "print the effective settings as JSON, and exit"],
    ["--version, -V", "print the version, and exit"],
    ["--help, -h", "print this help, and exit"],
  ];
  const width = Math.max(...rows.map(([left]) => left.length));
  return [
    "Usage: muster agent [flags]",
    "",
    "Runs the agent of this host. Settings come from the configuration file, then from MUSTER_* variables",
    "(--log-level is MUSTER_LOG_LEVEL; lists are comma-separated), then from flags; later sources override earlier ones.",
    "",
    ...rows.map(([left, right]) => `  ${left.padEnd(width)}  ${right}`),
    "",
    "Example:",
    "  muster agent --config /etc/muster/muster.json --log-level debug",
  ].join("\n");
}

function placeholder(key: SettingKey): string {
  const { kind } = SETTINGS[key];
  return kind === "list" ? "VALUE…" : kind === "integer" ? "N" : kind === "json" ? "JSON" : "VALUE";
}

export function describeSetting(key: SettingKey): string {
  const allowed = describeAllowedValues(key);
  return [SETTINGS[key].description, ...(allowed === "" ? [] : [allowed]), `default: ${defaultOf(key)}`].join(
    "; ",
  );
}

function defaultOf(key: SettingKey): string {
  const { fallback, defaultText = "none" } = SETTINGS[key];
  const formatted = typeof fallback === "object" ? fallback.join(" ") : String(fallback ?? "");
  return formatted === "" ? defaultText : formatted;
}

function describeAllowedValues(key: SettingKey): string {
  const { schema } = SETTINGS[key];
  const {
    minimum,
    maximum,
    enum: choices,
  } = schema as { minimum?: number; maximum?: number; enum?: string[] };
  return choices?.join(", ") ?? (minimum === undefined ? "" : `${minimum} to ${maximum}`);
}
