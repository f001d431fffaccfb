import type { LocalServices } from "#agent/ports/services.ts";
import { AppError } from "#shared/errors/app-error.ts";

const refuse = (name: string): never => {
  throw new AppError("not_found", { what: `the service ${name} on this host` });
};

/** Stub for a host that has no services and rejects registrations. */
export const NO_SERVICES: LocalServices = {
  reports: () => [],
  onChange: () => ({ [Symbol.dispose]: () => undefined }),
  register: async (name) => refuse(name),
  deregister: async (name) => refuse(name),
  heartbeat: refuse,
};
