import { tokenText } from "#agent/api/auth/login-tokens.ts";
import type { Commands, WriteContext } from "#agent/api/ports.ts";
import { issueToken } from "#agent/cluster/bootstrap/admission/create-join-token.ts";
import type { Bootstrap, Departure } from "#agent/ports/bootstrap.ts";
import type { Passwords, TokenSecrets } from "#agent/ports/credentials.ts";
import type { Logins } from "#agent/ports/database-logins.ts";
import type { Registry, SubmitOptions, Voting } from "#agent/ports/registry.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";

export interface ApiCommandsDeps {
  readonly registry: Registry;
  readonly logins: Pick<Logins, "submit">;
  readonly voting: Pick<Voting, "lead">;
  readonly bootstrap: Pick<Bootstrap, "start" | "validate">;
  readonly departure: Departure;
  readonly passwords: Pick<Passwords, "derive">;
  readonly tokens: TokenSecrets;
  readonly self: MemberId;
}

/** Implements the REST API's write operations with this agent's components. */
export function apiCommands(deps: ApiCommandsDeps): Commands {
  const { logins, voting, bootstrap, departure, passwords } = deps;
  return {
    async submit(command, context) {
      const { index, result } = await logins.submit(command, optionsOf(context));
      if (!result.ok) throw AppError.of(result.refusal);
      return { index, result };
    },
    startBootstrap: (action, request) => bootstrap.start(action, request),
    validateBootstrap: (action, request, signal) => bootstrap.validate(action, request, signal),
    verifierOf: (password, { by }) => passwords.derive(password, by.name),
    createToken: (spec, context) => issueToken(deps, spec, optionsOf(context)),
    createLoginToken: async ({ ttlMs, ...fields }, { by, signal }) => {
      const { name, login } = by;
      if (login === undefined) throw new AppError("unauthenticated", {});
      const generated = deps.tokens.generate();
      const { id, keys } = generated;
      // Read-only users can create login tokens too, so the command itself names the login that must be valid.
      const { result } = await deps.registry.submit(
        { type: "login_token.create", id, keys, user: name, login, ttl_ms: ttlMs, ...fields },
        { by: name, ...(signal === undefined ? {} : { signal }) },
      );
      if (!result.ok) throw AppError.of(result.refusal);
      return tokenText(generated);
    },
    issueLoginToken: async ({ ttlMs, ...spec }, context) => {
      const generated = deps.tokens.generate();
      const { id, keys } = generated;
      const { login: _inCommand, ...options } = optionsOf(context);
      const command = { type: "login_token.issue", id, keys, ttl_ms: ttlMs, ...spec } as const;
      const { result } = await deps.registry.submit(command, options);
      if (!result.ok) throw AppError.of(result.refusal);
      return { id, token: tokenText(generated), expiresAt: result.value.expires_at };
    },
    lead: (to) => voting.lead(to),
    leave: ({ force, ...context }) => departure.leave({ force, ...optionsOf(context) }),
    yieldIncarnation: () => departure.yieldIncarnation(),
    removeMember: (peer, { force, ...context }) => departure.remove(peer, { force, ...optionsOf(context) }),
  };
}

/** Returns the options of a write that begins now. */
function optionsOf({ by, attempt, ...options }: WriteContext): SubmitOptions {
  attempt?.beforeEffect();
  return { ...options, by: by.name, ...(by.login === undefined ? {} : { login: by.login }) };
}
