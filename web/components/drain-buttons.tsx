import type { LiveHost } from "#shared/contract/dashboard.ts";
import { quorumWarning } from "#shared/contract/drain-warning.ts";
import { drainHost, moveInstancesRequest, setRole } from "#web/data/drain-host.ts";
import { useSnapshot } from "#web/data/live-state.ts";
import { Ongoing } from "#web/data/notifications.ts";

import { Action } from "./action-button.tsx";
import type { FormValues } from "./form-fields.tsx";

const keepsInstances = (values: FormValues): boolean => values("keep") !== "";

/** Drains a host, completes a drain that has left workloads behind, or undoes it. */
export function DrainButtons({ host }: { readonly host: LiveHost }) {
  const { name, out_of_service: outOfService, instances, databases } = host;
  const warning = quorumWarning(useSnapshot().hosts, name);
  const hasWorkloads = instances.length > 0 || databases.some(({ takes_writes }) => takes_writes);
  return (
    <>
      {(outOfService === null || (outOfService === "drained" && hasWorkloads)) && (
        <Action
          label={outOfService === null ? "Drain" : "Finish draining"}
          needs="operator"
          ask={`Drain ${name}?`}
          preview={(values) =>
            keepsInstances(values) || instances.length === 0 ? [] : [moveInstancesRequest(name)]
          }
          run={async (values) => new Ongoing(drainHost(host, keepsInstances(values)))}
          done={`${name} is drained`}
        >
          <p>
            Leadership, database primaries and instances move to other hosts, and nothing new is placed here.
            Keep this tab open until the drain has finished.
          </p>
          {warning !== null && <p class="note warn">After this drain, {warning}.</p>}
          {instances.length > 0 && (
            <label class="row">
              <input type="checkbox" name="keep" /> Leave the instances on this host
            </label>
          )}
        </Action>
      )}
      {outOfService !== null && (
        <Action
          label="Put back in service"
          needs="operator"
          run={() => setRole(name, "regular")}
          done={`${name} is back in service`}
        />
      )}
    </>
  );
}
