import { AppError } from "#shared/errors/app-error.ts";
import { parseService, type ServiceSetting } from "#shared/services/service-config.ts";

/**
 * Parses a service registered over the Unix socket. The caller may not be the agent's user, so scripts and hooks are
 * accepted only from the configuration file. Throws `bad_request`.
 */
export function registrationOf(name: string, definition: Readonly<Record<string, unknown>>): ServiceSetting {
  const given = { binary: name, ...definition, name };
  if (typeof definition["name"] === "string" && definition["name"] !== name)
    throw refused(`\`name\`: ${definition["name"]} does not match the service name in the URL path`);
  const parsed = parseService(given);
  if (isErrorList(parsed)) throw refused(parsed.join("; "));
  const { check, onDisable, onEnable, user } = parsed;
  if (check.kind === "script" || onDisable !== null || onEnable !== null || user !== null)
    throw refused(
      "scripts and hooks cannot be registered through the API; define them in the agent's configuration file",
    );
  return parsed;
}

function isErrorList(parsed: ServiceSetting | readonly string[]): parsed is readonly string[] {
  return Array.isArray(parsed);
}

function refused(rule: string): AppError {
  return new AppError("bad_request", { field: "service", rule });
}
