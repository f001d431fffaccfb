import type { LiveHost } from "#shared/contract/dashboard.ts";
import { quorumWarning } from "#shared/contract/drain-warning.ts";
import { nativeRequest } from "#shared/contract/native-request.ts";
import { callApi, sendRequest } from "#web/data/api-client.ts";
import { useSnapshot } from "#web/data/live-state.ts";

import { Action } from "./action-button.tsx";
import type { FormValues } from "./form-fields.tsx";

/** Drains a host, completes a drain that has left workloads behind, or undoes it. */
export function DrainButtons({ host }: { readonly host: LiveHost }) {
  const { name, out_of_service: outOfService, instances, databases } = host;
  const warning = quorumWarning(useSnapshot().hosts, name);
  const hasWorkloads = instances.length > 0 || databases.some(({ takes_writes }) => takes_writes);
  const drain = (values: FormValues) =>
    nativeRequest("POST /hosts/:name/drain", { name, body: { keep_instances: values("keep") !== "" } });
  return (
    <>
      {(outOfService === null || (outOfService === "drained" && hasWorkloads)) && (
        <Action
          label={outOfService === null ? "Drain" : "Finish draining"}
          needs="operator"
          ask={`Drain ${name}?`}
          preview={(values) => (instances.length === 0 ? [] : [drain(values)])}
          run={(values) => sendRequest(drain(values))}
          done={`${name} is drained`}
        >
          <p>
            Leadership, database primaries and instances move to other hosts, and nothing new is placed here.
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
          run={() => callApi("PUT /hosts/:name/role", { name, body: { role: "regular" } })}
          done={`${name} is back in service`}
        />
      )}
    </>
  );
}
