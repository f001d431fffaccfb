import { Type } from "typebox";

import { Authority, AuthorityPatch, NewAuthority } from "#shared/contract/certificate-authority.ts";
import { NewSession, Session, SessionRequest } from "#shared/contract/dashboard.ts";
import { ForceQuery } from "#shared/contract/dry-run.ts";
import { Secret, SecretList, SecretValue } from "#shared/contract/images-and-secrets.ts";
import { LoginTokenList, LoginTokenRequest, NewLoginToken } from "#shared/contract/login-tokens.ts";
import { JoinTokenList, NewJoinToken, TokenRequest } from "#shared/contract/native-api.ts";
import { Deeds, Revocation, Revoked, UserArtifactsQuery } from "#shared/contract/user-revocation.ts";
import { NewUser, User, UserChange, UserList } from "#shared/contract/users.ts";
import { SecretName } from "#shared/model/instance-environment.ts";

const TokenParams = Type.Object({ id: Type.String({ maxLength: 64 }) });
const UserParams = Type.Object({ name: Type.String({ minLength: 1, maxLength: 256 }) });
const SecretParams = Type.Object({ name: SecretName });

/** The native routes for users, tokens, secrets and certificates. */
export const ACCESS_ROUTES = {
  "POST /session": { body: SessionRequest, response: { 201: NewSession } },
  "GET /session": { response: { 200: Session } },
  "DELETE /session": { response: { 204: Type.Null() } },
  "GET /authority": { response: { 200: Authority } },
  "PUT /authority": { body: NewAuthority, response: { 200: Authority } },
  "PATCH /authority": { body: AuthorityPatch, response: { 200: Authority } },
  "POST /authority/renewal": { body: NewAuthority, response: { 200: Authority } },
  "DELETE /authority/renewal": { response: { 200: Authority } },
  "POST /authority/switch": { querystring: ForceQuery, response: { 200: Authority } },
  "POST /tokens": { body: TokenRequest, response: { 201: NewJoinToken } },
  "GET /tokens": { response: { 200: JoinTokenList } },
  "DELETE /tokens/:id": { params: TokenParams, response: { 204: Type.Null() } },
  "POST /login-tokens": { body: LoginTokenRequest, response: { 201: NewLoginToken } },
  "GET /login-tokens": { response: { 200: LoginTokenList } },
  "DELETE /login-tokens/:id": { params: TokenParams, response: { 204: Type.Null() } },
  "GET /users": { response: { 200: UserList } },
  "POST /users": { body: NewUser, response: { 201: User } },
  "PATCH /users/:name": { querystring: ForceQuery, body: UserChange, response: { 200: User } },
  "DELETE /users/:name": { querystring: ForceQuery, response: { 204: Type.Null() } },
  "GET /users/:name/made": { params: UserParams, querystring: UserArtifactsQuery, response: { 200: Deeds } },
  "POST /users/:name/revoke": { params: UserParams, body: Revocation, response: { 200: Revoked } },
  "GET /secrets": { response: { 200: SecretList } },
  "PUT /secrets/:name": { params: SecretParams, body: SecretValue, response: { 200: Secret } },
  "DELETE /secrets/:name": { params: SecretParams, response: { 204: Type.Null() } },
};
