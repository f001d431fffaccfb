import { Type } from "typebox";

import { isRecord } from "#shared/lib/json.ts";
import { fieldErrors, normalizeFields, type Fields } from "#shared/model/field-validation.ts";

/** A program and its arguments, run without a shell. */
export type CommandLine = readonly [string, ...string[]];

export interface HttpCheckSetting {
  readonly url: string;
  readonly insecure: boolean;
  readonly method: string;
  readonly headers: Readonly<Record<string, string>>;
  readonly body: string | null;
  /** HTTP statuses that count as healthy. Null accepts all below 400. */
  readonly expected: readonly number[] | null;
}

export type CheckSetting =
  | { readonly kind: "systemd"; readonly unit: string }
  /** A health check for a running process. `name` is a program name or the path of a pid file. */
  | { readonly kind: "process"; readonly name: string }
  | { readonly kind: "tcp"; readonly host: string; readonly port: number }
  | ({ readonly kind: "http" } & HttpCheckSetting)
  | { readonly kind: "script"; readonly command: CommandLine; readonly memoryBytes: number }
  /** The service sends its own heartbeats. */
  | { readonly kind: "heartbeat" };

/** A service as a configuration file or a local registration describes it. */
export interface ServiceSetting {
  /** Service name, unique per host. */
  readonly name: string;
  readonly binary: string;
  /** Service cluster name including the backend, such as `storage@lvm`. Null for none. */
  readonly cluster: string | null;
  readonly check: CheckSetting;
  /** Health check timeout, or the maximum gap between the service's heartbeats. Null uses the default. */
  readonly timeoutMs: number | null;
  readonly intervalMs: number;
  /** Consecutive health check results needed to worsen (`fall`) or improve (`rise`) the service's state. */
  readonly fall: number;
  readonly rise: number;
  readonly disabled: boolean;
  readonly onDisable: CommandLine | null;
  readonly onEnable: CommandLine | null;
  /** User that the service's scripts run as. Null means the agent's user. */
  readonly user: string | null;
  /** A locally registered service is removed after failing for this long. */
  readonly forgetAfterMs: number;
}

const NAME = Type.String({ pattern: "^[A-Za-z0-9]([A-Za-z0-9._:/+@-]*[A-Za-z0-9])?$", maxLength: 63 });
const NAME_RULE = "is not a name of at most 63 letters, digits and . _ : / + @ -";
const COMMAND = Type.Array(Type.String({ minLength: 1, maxLength: 4096 }), { minItems: 1, maxItems: 64 });
const COMMAND_RULE = 'is not a list of a program and its arguments, like ["/usr/bin/check", "-v"]';
const FLAG = { schema: Type.Boolean(), rule: "is neither true nor false" };

const seconds = (max: number) => ({
  schema: Type.Integer({ minimum: 1, maximum: max }),
  rule: `is not a whole number of seconds from 1 to ${max}`,
});
const times = {
  schema: Type.Integer({ minimum: 1, maximum: 100 }),
  rule: "is not a whole number from 1 to 100",
};

const HOUR_S = 3600;

const FIELDS: Fields = {
  name: { schema: NAME, rule: NAME_RULE },
  binary: { schema: NAME, rule: NAME_RULE },
  cluster: { schema: NAME, rule: NAME_RULE },
  backend: { schema: NAME, rule: NAME_RULE },
  check: {
    schema: Type.Object({}),
    rule: 'is not an object like {"http": "http://127.0.0.1/"}',
  },
  interval_s: seconds(HOUR_S),
  fall: times,
  rise: times,
  disabled: FLAG,
  on_disable: { schema: COMMAND, rule: COMMAND_RULE },
  on_enable: { schema: COMMAND, rule: COMMAND_RULE },
  user: {
    schema: Type.String({ pattern: "^[A-Za-z_][A-Za-z0-9_.-]*$", maxLength: 32 }),
    rule: "is not a valid user name",
  },
  forget_after_s: seconds(365 * 24 * HOUR_S),
};

/** The kinds of service health check. A check must specify exactly one. */
const KINDS: Fields = {
  systemd: {
    schema: Type.String({ pattern: "^[A-Za-z0-9][A-Za-z0-9@._:\\\\-]*$", maxLength: 255 }),
    rule: "is not the name of a systemd unit, like nginx.service",
  },
  process: {
    schema: Type.String({ pattern: "^[^\\u0000-\\u001f]+$", maxLength: 4096 }),
    rule: "is neither the name of a program nor the path of a PID file",
  },
  tcp: {
    schema: Type.Refine(Type.String({ maxLength: 300 }), (text) => parseHostPort(text) !== null),
    rule: "is not HOST:PORT (IPv6 in brackets)",
  },
  http: {
    schema: Type.Refine(Type.String({ maxLength: 4096 }), isWebAddress),
    rule: "is not a URL like http://127.0.0.1:80/health, without credentials",
  },
  script: { schema: COMMAND, rule: COMMAND_RULE },
  heartbeat: { schema: Type.Literal(true), rule: "can only be true" },
};
const KIND_NAMES = Object.keys(KINDS);

const STATUS = Type.Integer({ minimum: 200, maximum: 599 });

const CHECK_FIELDS: Fields = {
  ...KINDS,
  timeout_s: seconds(HOUR_S),
  insecure: FLAG,
  method: {
    schema: Type.String({ pattern: "^[A-Za-z]{1,32}$" }),
    rule: "is not an HTTP method, like POST",
  },
  headers: {
    schema: Type.Record(
      Type.String({ pattern: "^[!#$%&'*+.^_`|~0-9A-Za-z-]+$" }),
      Type.String({ pattern: "^[\\t\\x20-\\x7e\\x80-\\xff]*$" }),
      { additionalProperties: false, maxProperties: 64 },
    ),
    rule: 'is not an object of at most 64 header names and string values, like {"Host": "shop.example.com"}',
  },
  body: { schema: Type.String({ maxLength: 65_536 }), rule: "is not a string of at most 65536 characters" },
  status: {
    schema: Type.Union([STATUS, Type.Array(STATUS, { minItems: 1, maxItems: 64 })]),
    rule: "is neither a status from 200 to 599 nor a list of them, like [200, 204]",
  },
  memory_mb: {
    schema: Type.Integer({ minimum: 1, maximum: 1_048_576 }),
    rule: "is not a whole number of MiB from 1 to 1048576",
  },
};
/** Fields that only one kind of service health check has. */
const ONLY_FOR: Readonly<Record<string, string>> = {
  insecure: "http",
  method: "http",
  headers: "http",
  body: "http",
  status: "http",
  memory_mb: "script",
};

/** A service definition as the user wrote it, after validation. */
interface RawService {
  readonly name?: string;
  readonly binary: string;
  readonly cluster?: string;
  readonly backend?: string;
  readonly check: RawCheck;
  readonly interval_s?: number;
  readonly fall?: number;
  readonly rise?: number;
  readonly disabled?: boolean;
  readonly on_disable?: [string, ...string[]];
  readonly on_enable?: [string, ...string[]];
  readonly user?: string;
  readonly forget_after_s?: number;
}
interface RawCheck {
  readonly systemd?: string;
  readonly process?: string;
  readonly tcp?: string;
  readonly http?: string;
  readonly script?: [string, ...string[]];
  readonly heartbeat?: true;
  readonly timeout_s?: number;
  readonly insecure?: boolean;
  readonly method?: string;
  readonly headers?: Readonly<Record<string, string>>;
  readonly body?: string;
  readonly status?: number | readonly number[];
  readonly memory_mb?: number;
}

type Item = Readonly<Record<string, unknown>>;

/** Parses a user-written service definition, or returns its validation errors. */
export function parseService(given: Item): ServiceSetting | readonly string[] {
  const item = normalizeFields(given, FIELDS);
  const errors = [...fieldErrors(item, FIELDS, ["binary", "check"]), ...checkErrors(item["check"])];
  if (item["backend"] !== undefined && item["cluster"] === undefined)
    errors.push("`backend` needs `cluster`, the name of the service group");
  if (errors.length > 0) return errors;
  const raw = {
    ...item,
    check: normalizeFields(item["check"] as Item, CHECK_FIELDS),
  } as unknown as RawService;
  const { binary, backend, check } = raw;
  const suffix = backend === undefined ? "" : `@${backend}`;
  return {
    name: raw.name ?? `${binary}${suffix}`,
    binary,
    cluster: raw.cluster === undefined ? null : `${raw.cluster}${suffix}`,
    check: toCheck(check),
    timeoutMs: check.timeout_s === undefined ? null : check.timeout_s * 1000,
    intervalMs: (raw.interval_s ?? 10) * 1000,
    fall: raw.fall ?? 2,
    rise: raw.rise ?? 2,
    disabled: raw.disabled ?? false,
    onDisable: raw.on_disable ?? null,
    onEnable: raw.on_enable ?? null,
    user: raw.user ?? null,
    forgetAfterMs: (raw.forget_after_s ?? 72 * HOUR_S) * 1000,
  };
}

function* checkErrors(given: unknown): Generator<string> {
  if (!isRecord(given)) return; // The caller already reports a health check that is not an object.
  const check = normalizeFields(given, CHECK_FIELDS);
  for (const rule of fieldErrors(check, CHECK_FIELDS, [])) yield `\`check\`: ${rule}`;
  const kinds = KIND_NAMES.filter((kind) => Object.hasOwn(check, kind));
  if (kinds.length !== 1) yield `\`check\`: needs exactly one of ${KIND_NAMES.join(", ")}`;
  for (const [field, kind] of Object.entries(ONLY_FOR)) {
    if (Object.hasOwn(check, field) && !kinds.includes(kind))
      yield `\`check\`: \`${field}\` applies only to ${kind} checks`;
  }
}

function toCheck(check: RawCheck): CheckSetting {
  const { systemd, process, tcp, http, script, memory_mb } = check;
  if (systemd !== undefined) return { kind: "systemd", unit: systemd };
  if (process !== undefined) return { kind: "process", name: process };
  if (tcp !== undefined) return { kind: "tcp", ...(parseHostPort(tcp) ?? { host: "", port: 0 }) };
  if (http !== undefined) return { kind: "http", ...toHttpCheck(http, check) };
  if (script === undefined) return { kind: "heartbeat" };
  return { kind: "script", command: script, memoryBytes: (memory_mb ?? 256) * 1024 * 1024 };
}

function toHttpCheck(
  url: string,
  {
    insecure = false,
    headers = {},
    body = null,
    method,
    status,
  }: Omit<RawCheck, "body"> & { body?: string | null },
): HttpCheckSetting {
  return {
    url,
    insecure,
    method: method?.toUpperCase() ?? (body === null ? "GET" : "POST"),
    headers,
    body,
    expected: status === undefined ? null : [status].flat(),
  };
}

function parseHostPort(text: string): { readonly host: string; readonly port: number } | null {
  const [, inBrackets, plain, port = ""] = /^(?:\[([0-9a-fA-F:.]+)\]|([\w.-]+)):(\d{1,5})$/.exec(text) ?? [];
  const host = inBrackets ?? plain;
  const number = Number(port);
  return host === undefined || number < 1 || number > 65_535 ? null : { host, port: number };
}

function isWebAddress(text: string): boolean {
  if (!URL.canParse(text)) return false;
  const { protocol, username, password } = new URL(text);
  return /^https?:$/.test(protocol) && username === "" && password === "";
}
