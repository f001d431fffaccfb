import { Type, type Static } from "typebox";

// Login tokens for scripts: /muster/v1/login-tokens.

export const LOGIN_TOKEN_TTL_S_MAX = 366 * 86_400;

export const LoginTokenRequest = Type.Object({
  note: Type.String({ minLength: 1, maxLength: 128, description: "The purpose of the token." }),
  ttl_s: Type.Optional(
    Type.Integer({ minimum: 1, maximum: LOGIN_TOKEN_TTL_S_MAX, description: "Default: 90 days." }),
  ),
  user: Type.Optional(
    Type.String({
      maxLength: 256,
      description:
        "The user who owns the token. Required on the unix socket. Over the network, the caller owns the token.",
    }),
  ),
});

export const NewLoginToken = Type.Object({
  id: Type.String(),
  token: Type.String({
    description: "Shown only in this response. Send the token as `Authorization: Bearer TOKEN`.",
  }),
  user: Type.String(),
  expires_at_ms: Type.Integer(),
});

const ListedToken = Type.Object({
  id: Type.String(),
  user: Type.String(),
  note: Type.String(),
  created_at_ms: Type.Integer(),
  expires_at_ms: Type.Integer(),
});

export const LoginTokenList = Type.Object({
  tokens: Type.Array(ListedToken, { description: "The valid tokens." }),
  expired: Type.Optional(
    Type.Array(ListedToken, { description: "The tokens that expired within the last 30 days. Since 0.6.0." }),
  ),
});
export type LoginTokenList = Static<typeof LoginTokenList>;
