import type { BootstrapRequest } from "./request-types.ts";
import type { BootstrapAction } from "./state-machine.ts";
import type { Rule } from "./validation-rule-type.ts";
import { CERTIFICATE_CHARS_MAX, USER_NAME_CHARS_MAX } from "#shared/registry/limits.ts";
import { NEW_PASSWORD_CHARS_MIN, PASSWORD_CHARS_MAX, TOKEN_CHARS_MAX } from "#shared/lib/limits.ts";

/** Basic authentication cannot carry a colon or a control character in a name (RFC 7617, section 2). */
const NOT_IN_USER_NAMES = /[&<>":\p{Cc}]/u;
const USERNAME_RULE = `must have 1 to ${USER_NAME_CHARS_MAX} characters and none of & < > " : or control characters`;
const PASSWORD_RULE = `must have 1 to ${PASSWORD_CHARS_MAX} characters and no control characters`;
/** Matches a PEM envelope (RFC 7468) anywhere in the text. The contents are parsed only when used. */
const CERTIFICATE = /-----BEGIN CERTIFICATE-----\s[^]+\s-----END CERTIFICATE-----/;
const PRIVATE_KEY = /-----BEGIN ([A-Z]+ )?PRIVATE KEY-----\s[^]+\s-----END ([A-Z]+ )?PRIVATE KEY-----/;

/**
 * Returns the validation rules for credentials. A join needs exactly one of an administrator's password, a token or a
 * client certificate. A create names the first administrator. A recovery needs an existing administrator to query other
 * agents, but none for a local copy.
 */
export function rulesOfCredentials(action: BootstrapAction, request: BootstrapRequest): Rule[] {
  const { credentials, nodes } = request;
  const { username, password, token, clientCert, clientKey, trustedCa } = credentials;
  const byPassword = isGiven(username) || isGiven(password);
  const byToken = isGiven(token);
  const byCertificate = isGiven(clientCert) || isGiven(clientKey);
  const joins = action === "join_cluster";
  const needed =
    byPassword ||
    action === "create_cluster" ||
    (joins && !byToken && !byCertificate) ||
    (action === "recover_cluster" && nodes.length > 0);
  const passwordFault = action === "create_cluster" ? newPasswordRule(password) : passwordRule(password);
  return [
    [
      !joins && byToken,
      "credentials.token",
      "is valid only for join_cluster; specify credentials.username and password",
    ],
    [
      !joins && byCertificate,
      isGiven(clientCert) ? "credentials.client_cert" : "credentials.client_key",
      "is valid only for join_cluster; specify credentials.username and password",
    ],
    [byToken && byPassword, "credentials.token", "cannot be combined with username and password"],
    [byToken && byCertificate, "credentials.token", "cannot be combined with a client certificate"],
    [
      byCertificate && byPassword,
      isGiven(clientCert) ? "credentials.client_cert" : "credentials.client_key",
      "cannot be combined with username and password",
    ],
    [needed && userNameRule(username) !== null, "credentials.username", USERNAME_RULE],
    [needed && passwordFault !== null, "credentials.password", passwordFault ?? ""],
    [
      byToken && (token ?? "").length > TOKEN_CHARS_MAX,
      "credentials.token",
      `must have at most ${TOKEN_CHARS_MAX} characters`,
    ],
    ...rulesOfCertificates({ byCertificate, clientCert, clientKey, trustedCa }),
  ];
}

function rulesOfCertificates({
  byCertificate,
  clientCert = "",
  clientKey = "",
  trustedCa = "",
}: {
  readonly byCertificate: boolean;
  readonly clientCert: string | undefined;
  readonly clientKey: string | undefined;
  readonly trustedCa: string | undefined;
}): Rule[] {
  const rule = (what: string): string =>
    `must be ${what} in PEM format, of at most ${CERTIFICATE_CHARS_MAX} characters`;
  return [
    [byCertificate && !isPem(clientCert, CERTIFICATE), "credentials.client_cert", rule("a certificate")],
    [
      byCertificate && !isPem(clientKey, PRIVATE_KEY),
      "credentials.client_key",
      rule("the certificate's private key"),
    ],
    [trustedCa !== "" && !isPem(trustedCa, CERTIFICATE), "credentials.trusted_ca", rule("a CA certificate")],
  ];
}

export function isGiven(text: string | undefined): text is string {
  return text !== undefined && text !== "";
}

/** Returns the validation error for a user name, or null if it is valid. */
export function userNameRule(name: string): string | null {
  const isValid = name.length > 0 && name.length <= USER_NAME_CHARS_MAX && !NOT_IN_USER_NAMES.test(name);
  return isValid ? null : USERNAME_RULE;
}

/** Returns the least length of new passwords. The cluster's `password_min_length` can only raise it. */
export function passwordMinLengthOf(configured = NEW_PASSWORD_CHARS_MIN): number {
  return Math.max(configured, NEW_PASSWORD_CHARS_MIN);
}

/** Returns the validation error for a password that is being set, or null if it is valid. */
export function newPasswordRule(password: string, configuredMinLength?: number): string | null {
  const minLength = passwordMinLengthOf(configuredMinLength);
  // Count the code points of the form that is hashed.
  const isShort = Array.from(password.normalize("NFC")).length < minLength;
  return isShort ? `must have at least ${minLength} characters` : passwordRule(password);
}

function passwordRule(password: string): string | null {
  const isValid = password.length > 0 && password.length <= PASSWORD_CHARS_MAX && !/\p{Cc}/u.test(password);
  return isValid ? null : PASSWORD_RULE;
}

function isPem(text: string, form: RegExp): boolean {
  return text.length <= CERTIFICATE_CHARS_MAX && form.test(text);
}
