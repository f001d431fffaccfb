import { isAbsolute } from "node:path";

import type { ClusterSettings } from "#agent/ports/settings.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { SettingValue } from "#shared/model/settings.ts";
import { fromText, suggestName } from "./read-config-sources.ts";
import { firstSchemaError } from "./resolve-config.ts";
import { isSettingKey, TRAITS } from "./setting-traits.ts";

/** Text is converted as for a flag, so lists are separated by commas. */
export const parseAssignment: ClusterSettings["parse"] = (name, given) => {
  const invalid = (rule: string) => new AppError("bad_request", { field: name.slice(0, 64), rule });
  const key = name.trim().toLowerCase();
  if (!isSettingKey(key)) throw invalid(`is not a known setting${suggestName(key.slice(0, 64))}`);
  const { hostOnly, path } = TRAITS[key];
  if (hostOnly !== undefined) throw invalid(`can be set only in a host's settings file, because ${hostOnly}`);
  if (given === null) return { key, value: null };
  const value = typeof given === "string" ? fromText(key, given.trim()) : given;
  const error = firstSchemaError(key, value);
  if (error !== null) throw invalid(`is invalid: ${error}`);
  if (path !== undefined && !isAbsolute(value as string)) throw invalid("must be an absolute path");
  return { key, value: value as SettingValue };
};
