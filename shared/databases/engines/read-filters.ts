import type { Login } from "#shared/databases/desired-state.ts";
import { implicitLogin } from "#shared/databases/proxy/login-rewriter.ts";
import type { RequestFilter } from "#shared/databases/proxy/request-filter-interface.ts";
import type { ClientProtocol } from "#shared/model/engine-kinds.ts";
import { RespFilter } from "./redis/read-only-filter.ts";
import { IprotoFilter } from "./tarantool/read-only-filter.ts";

/** Keeps writes from a primary that serves a read port. `login` is the application's. */
interface ReadFilter {
  /** Returns the request with which the proxy logs in for each client, or null for none. */
  readonly loginRequest: (login: Login) => Uint8Array | null;
  /** Creates the filter for one connection. See `Route.users`. */
  readonly create: (login: Login | null, users: readonly string[] | undefined) => RequestFilter;
}

/** The proxy's table. It is separate from engine-logic.ts, which that process has no use for. */
export const READ_FILTERS: Readonly<Record<ClientProtocol, ReadFilter>> = {
  resp: {
    loginRequest: (login) => implicitLogin({ login, role: "read" }),
    create: (login, users) => new RespFilter(login, users),
  },
  iproto: { loginRequest: () => null, create: (login) => new IprotoFilter(login?.name ?? null) },
};
