// The Senlin policies behind the simple options that the CLI and the dashboard offer for a scaling group.

const BALANCER = "senlin.policy.loadbalance";
const HEALTH = "senlin.policy.health";
export const DEFAULT_START_TIMEOUT_S = 60;
/** With this interval, a broken instance leaves the load balancer within 4 s. */
const CHECK_EVERY_S = 2;

export interface PolicyOptions {
  readonly port?: number;
  readonly healthPath?: string;
  readonly startTimeout?: number;
  readonly heal?: true;
}

interface Policy {
  readonly type: string;
  readonly version: string;
  readonly properties: Readonly<Record<string, unknown>>;
}
export type Policies = Readonly<Record<string, Policy>>;

/** Applies the options to a group's policies, and keeps what they do not mention. Throws a `RangeError` for a health check without a port. */
export function policiesWith(policies: Policies, options: PolicyOptions): Policies {
  const nameOf = (type: string) => Object.keys(policies).find((name) => policies[name]?.type === type);
  const changed = { ...policies };
  if ((options.port ?? options.healthPath ?? options.startTimeout) !== undefined) {
    const name = nameOf(BALANCER) ?? "balance";
    changed[name] = balancerWith(policies[name], options);
  }
  if (options.heal && nameOf(HEALTH) === undefined) {
    const detection = {
      detection_modes: [{ type: "NODE_STATUS_POLLING" }],
      node_update_timeout: DEFAULT_START_TIMEOUT_S,
    };
    const properties = { detection, recovery: { actions: [{ name: "RECREATE" }] } };
    changed["heal"] = { type: HEALTH, version: "1.1", properties };
  }
  return changed;
}

function balancerWith(
  existing: Policy | undefined,
  { port, healthPath, startTimeout }: PolicyOptions,
): Policy {
  if (existing === undefined && port === undefined)
    throw new RangeError("health checks need a load balancer port");
  const defaults = { health_monitor: { delay: CHECK_EVERY_S }, lb_status_timeout: DEFAULT_START_TIMEOUT_S };
  const policy: Policy = existing ?? { type: BALANCER, version: "1.3", properties: defaults };
  const merged = (part: string, values: object) => ({
    [part]: { ...(policy.properties[part] as object), ...values },
  });
  const check = { type: "HTTP", url_path: healthPath, expected_codes: "200-399" };
  const properties = {
    ...policy.properties,
    ...(port !== undefined && merged("vip", { protocol_port: port })),
    ...(healthPath !== undefined && merged("health_monitor", check)),
    ...(startTimeout !== undefined && { lb_status_timeout: startTimeout }),
  };
  return { ...policy, properties };
}
