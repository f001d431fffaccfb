import { Type, type Static } from "typebox";
import { Nullable } from "./nullable.ts";

/** Longest name of a service, a binary or a cluster of services. */
const SERVICE_NAME_CHARS_MAX = 255;
export const SERVICES_PER_HOST_MAX = 256;
export const SERVICE_OUTPUT_CHARS_MAX = 200;

const Name = Type.String({ minLength: 1, maxLength: SERVICE_NAME_CHARS_MAX });

/** Both `pass` and `warning` mean that the service works. */
const ServiceState = Type.Enum(["pass", "warning", "fail"]);

/**
 * A service's gossiped status, written only by its host. Changes only with the state: continued health is implied by
 * the host being alive.
 */
export const ServiceReport = Type.Object({
  /** Service name, unique per host. */
  name: Name,
  /** The program that the service runs. Together with `cluster`, identifies its service cluster. */
  binary: Name,
  cluster: Nullable(Name),
  state: ServiceState,
  /**
   * Times of the last state change (null if never checked) and of last being healthy (null if never), in epoch
   * milliseconds by the host's clock.
   */
  since: Nullable(Type.Number()),
  wellAt: Nullable(Type.Number()),
  /** The health check's output when the service last changed state. */
  output: Type.String({ maxLength: SERVICE_OUTPUT_CHARS_MAX }),
  /** Whether the host's configuration disables the service, regardless of its service cluster. */
  disabled: Type.Boolean(),
});
export type ServiceReport = Readonly<Static<typeof ServiceReport>>;
