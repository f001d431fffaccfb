import { Type, type Static } from "typebox";

import { NotAcceptable } from "./errors.ts";

/** Security settings that Muster does not implement. Enabling one must fail instead of being ignored. */
export const SECURITY_FIELDS = {
  password_complexity: Type.Boolean(),
  password_expiration_duration: Type.Integer({ minimum: 0 }),
  login_lockout_threshold: Type.Integer({ minimum: 0 }),
  encrypt_pkeys: Type.Boolean(),
  min_control_TLS_version: Type.Enum(["1", "1.1", "1.2", "1.3"]),
};
type SecuritySettings = Partial<Static<Type.TObject<typeof SECURITY_FIELDS>>>;

export function refuseUnsupported(requested: SecuritySettings): void {
  const refusal = (field: keyof SecuritySettings, rule: string) =>
    new NotAcceptable("setting_not_supported", { field, rule });
  if (requested.password_complexity === true)
    throw refusal(
      "password_complexity",
      "must be false: only the length of passwords is checked (password_min_length)",
    );
  if ((requested.password_expiration_duration ?? 0) > 0)
    throw refusal("password_expiration_duration", "must be 0: passwords do not expire");
  if ((requested.login_lockout_threshold ?? 0) > 0)
    throw refusal(
      "login_lockout_threshold",
      "must be 0: failed logins are rate-limited, and accounts are never locked",
    );
  if (requested.encrypt_pkeys === true)
    throw refusal("encrypt_pkeys", "must be false: keys on disk are protected by file permissions");
  if (requested.min_control_TLS_version === "1.3")
    throw refusal("min_control_TLS_version", "must be 1.2 or lower: TLS 1.2 cannot be turned off");
}
