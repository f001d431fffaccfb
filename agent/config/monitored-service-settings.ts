import type { EngineSetting } from "#agent/ports/database-engines.ts";
import { parseService, type ServiceSetting } from "#shared/services/service-config.ts";
import { isRecord } from "#shared/lib/json.ts";

/** Parses the `number`th entry of the `services` setting, or returns its validation errors. */
export function parseServiceEntry(item: unknown, number: number): ServiceSetting | readonly string[] {
  if (!isRecord(item)) {
    return [
      `entry ${number} is not an object like {"binary": "nginx", "check": {"http": "http://127.0.0.1/"}}`,
    ];
  }
  const parsed = parseService(item);
  if (!isErrorList(parsed)) return parsed;
  const nameCandidates = ["name", "binary"].map((key) => item[key]);
  const name = nameCandidates.find((value) => typeof value === "string");
  return parsed.map((rule) => `entry ${number}${name === undefined ? "" : ` (${name})`}: ${rule}`);
}

function isErrorList(parsed: ServiceSetting | readonly string[]): parsed is readonly string[] {
  return Array.isArray(parsed);
}

/** Yields an error for each duplicate service name. The agent and the databases count as services. */
export function* findServiceConflicts(
  services: readonly ServiceSetting[],
  engines: readonly EngineSetting[],
): Generator<string> {
  const seen = new Set(["muster-agent", ...engines.map(({ name }) => name)]);
  for (const { name } of services) {
    if (seen.has(name)) yield `two services have the name ${name}; give one of them another \`name\``;
    seen.add(name);
  }
}
