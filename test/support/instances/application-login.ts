import type { Login } from "#agent/databases/engines/engine-interface.ts";

/** The database login that tests read and write with. */
export const APPLICATION: Login = { name: "shop", password: "kept-by-the-shop" };
