import { policiesWith } from "#shared/contract/scaling-group-policies.ts";
import { callApi } from "#web/data/api-client.ts";
import { useSnapshot } from "#web/data/live-state.ts";

import { Action } from "./action-button.tsx";
import { Field, numberOrNone, SelectField, type FormValues } from "./form-fields.tsx";
import { ImageField, ResourceFields, workloadOf, type ImageChoice } from "./workload-fields.tsx";

interface Props {
  readonly images: readonly ImageChoice[];
}

export function CreateInstanceButton({ images }: Props) {
  const hosts = useSnapshot().hosts.filter((one) => one.liveness === "alive" && one.out_of_service === null);
  const create = (values: FormValues) =>
    callApi("POST /instances", {
      body: {
        name: values("name"),
        ...workloadOf(values),
        disks: values("disk") === "" ? undefined : [values("disk")],
        host: values("host") || undefined,
      },
    });
  return (
    <Action
      label="Create instance"
      kind="primary"
      needs="admin"
      ask="Create an instance"
      run={create}
      done="The instance is created"
    >
      <Field label="Name" name="name" />
      <ImageField choices={images} />
      <ResourceFields placeholder="Default" />
      <div class="pair">
        <Field label="Disk" name="disk" required={false} placeholder="None" hint="Such as 10G." />
        <SelectField label="Host" name="host">
          <option value="">Any</option>
          {hosts.map(({ name }) => (
            <option key={name}>{name}</option>
          ))}
        </SelectField>
      </div>
    </Action>
  );
}

export function CreateScalingGroupButton({ images }: Props) {
  return (
    <Action
      label="Create scaling group"
      kind="primary"
      needs="admin"
      ask="Create a scaling group"
      run={createScalingGroup}
      done="The scaling group is created"
    >
      <p>A scaling group runs an application as identical instances, and rolls out its new versions.</p>
      <div class="pair">
        <Field label="Name" name="name" />
        <Field label="Instances" name="size" type="number" min={0} defaultValue="2" />
      </div>
      <ImageField choices={images} />
      <ResourceFields placeholder="Default" />
      <div class="pair">
        <Field
          label="Load balancer port"
          name="port"
          type="number"
          min={1}
          max={65_535}
          required={false}
          placeholder="None"
        />
        <Field
          label="Health check path"
          name="health"
          required={false}
          placeholder="None"
          hint="Such as /health."
        />
      </div>
      <label class="row">
        <input type="checkbox" name="heal" /> Replace instances that fail, even if that discards their disks
      </label>
    </Action>
  );
}

async function createScalingGroup(values: FormValues): Promise<unknown> {
  const body = {
    name: values("name"),
    size: Number(values("size")),
    ...workloadOf(values),
    port: numberOrNone(values("port")),
    health: values("health") || undefined,
    policies: values("heal") === "" ? undefined : policiesWith({}, { heal: true }),
  };
  return callApi("POST /elastic-clusters", { body });
}
