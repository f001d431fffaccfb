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
  const rules: readonly (readonly [wrong: boolean, field: keyof SecuritySettings, rule: string])[] = [
    [
      requested.password_complexity === true,
      "password_complexity",
      "must be false: only the length of passwords is checked (password_min_length)",
    ],
    [
      (requested.password_expiration_duration ?? 0) > 0,
      "password_expiration_duration",
      "must be 0: passwords do not expire",
    ],
    [
      (requested.login_lockout_threshold ?? 0) > 0,
      "login_lockout_threshold",
      "must be 0: guessing is slowed down, and locks nobody out",
    ],
    [
      requested.encrypt_pkeys === true,
      "encrypt_pkeys",
      "must be false: keys on disk are guarded by their mode",
    ],
    [
      requested.min_control_TLS_version === "1.3",
      "min_control_TLS_version",
      "must be 1.2 or less: TLS 1.2 and 1.3 are spoken",
    ],
  ];
  const broken = rules.find(([wrong]) => wrong);
  if (broken === undefined) return;
  const [, field, rule] = broken;
  throw new NotAcceptable("setting_not_supported", { field, rule });
}
