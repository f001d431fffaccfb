import { useState } from "preact/hooks";

import { nativeRequest } from "#shared/contract/native-request.ts";
import type { DeployScope, User } from "#shared/contract/users.ts";
import { useSnapshot } from "#web/data/live-state.ts";
import { useQuery } from "#web/data/query-hooks.ts";
import { Action } from "#web/components/action-button.tsx";
import { SelectField, Field, LinesField, linesOf, type FormValues } from "#web/components/form-fields.tsx";
import { LoginTokens } from "#web/components/login-tokens.tsx";
import { Card, Item, Loaded, Page } from "#web/components/page-layout.tsx";
import { Badge, RelativeTime } from "#web/components/small-display-components.tsx";
import { callAsPreviewed } from "#web/components/data-loss-preview.tsx";
import { callApi } from "#web/data/api-client.ts";

const ROLES = [
  ["admin", "Administrator", "Full access"],
  ["operator", "Operator", "Can operate and repair existing resources"],
  ["deployer", "Deployer", "Can release only the named applications"],
  ["viewer", "Viewer", "Read-only access"],
] as const;

const DEPLOYED_KINDS: readonly (readonly [kind: keyof DeployScope, label: string])[] = [
  ["scaling_groups", "Scaling groups"],
  ["instances", "Instances"],
  ["tasks", "Tasks"],
];

/** Reads `RoleChoice`. */
function accessIn(values: FormValues): Pick<User, "role" | "deploys"> {
  const role = values("role") as User["role"];
  const lists = DEPLOYED_KINDS.map(
    ([kind]) => [kind, linesOf(values(kind)).map((name) => name.trim())] as const,
  );
  return role === "deployer" ? { role, deploys: Object.fromEntries(lists) } : { role };
}

function scopeText(scope: DeployScope = {}): string {
  const lists = DEPLOYED_KINDS.flatMap(([kind, label]) => {
    const { [kind]: names = [] } = scope;
    return names.length === 0 ? [] : `${label}: ${names.join(", ")}`;
  });
  return lists.join(" · ") || "No applications yet";
}

export function Users() {
  const query = useQuery(nativeRequest("GET /users"), ["users"]);
  const add = (values: FormValues) =>
    callApi("POST /users", {
      body: { name: values("name"), password: values("password"), ...accessIn(values) },
    });
  return (
    <Page
      title="Users"
      about="Accounts for the dashboard and all APIs."
      actions={
        <Action
          label="Add user"
          kind="primary"
          needs="admin"
          ask="Add a user"
          run={add}
          done="The user is added"
        >
          <Field label="Name" name="name" />
          <Field label="Password" name="password" type="password" autocomplete="new-password" />
          <RoleChoice chosen="viewer" />
        </Action>
      }
    >
      <Loaded read={query}>
        {({ users }) =>
          ROLES.map(([role, name, may]) => {
            const own = users.filter((user) => user.role === role);
            return (
              own.length > 0 && (
                <Card key={role} title={`${name}s`} aside={may}>
                  <ul class="list">
                    {own.map((user) => (
                      <UserItem key={user.uid} {...user} />
                    ))}
                  </ul>
                </Card>
              )
            );
          })
        }
      </Loaded>
      <LoginTokens />
    </Page>
  );
}

function RoleChoice({
  chosen,
  deploys,
}: {
  readonly chosen: string;
  readonly deploys?: DeployScope | undefined;
}) {
  const [selected, select] = useState(chosen);
  // Preselect the role by sorting it first: `selected` would reset the user's choice on every live update.
  const roles = ROLES.toSorted(([a], [b]) => Number(b === chosen) - Number(a === chosen));
  return (
    <>
      <SelectField label="Role" name="role" onChoose={select}>
        {roles.map(([role, name, may]) => (
          <option key={role} value={role}>
            {name}: {may.toLowerCase()}
          </option>
        ))}
      </SelectField>
      {selected === "deployer" &&
        DEPLOYED_KINDS.map(([kind, label]) => (
          <LinesField
            key={kind}
            label={label}
            name={kind}
            placeholder="One name per line"
            defaultValue={deploys?.[kind]?.join("\n") ?? ""}
          />
        ))}
    </>
  );
}

function UserItem({ uid, name, role, deploys, has_password, password_changed_at_ms }: User) {
  const isSelf = useSnapshot().user.name === name;
  const changeRequest = (values: FormValues, password?: string) =>
    nativeRequest("PATCH /users/:name", { name: uid, body: { ...accessIn(values), password } });
  const change = (values: FormValues) =>
    callAsPreviewed(changeRequest(values, values("password") || undefined), values);
  return (
    <Item
      title={
        <>
          {name} {isSelf && <Badge tone="quiet">You</Badge>}
        </>
      }
      about={
        <>
          {role === "deployer" && <div>{scopeText(deploys)}</div>}
          {has_password ? (
            <>
              Password set <RelativeTime ms={password_changed_at_ms} />
            </>
          ) : (
            "No password yet"
          )}
        </>
      }
    >
      <Action
        label="Edit"
        needs="admin"
        ask={`Edit ${name}`}
        preview={(values) => (isSelf ? [changeRequest(values)] : [])}
        run={change}
        done={`${name} is updated`}
      >
        <RoleChoice chosen={role} deploys={deploys} />
        <Field
          label="New password (optional)"
          name="password"
          type="password"
          autocomplete="new-password"
          required={false}
          hint="Changing the password revokes the user's sessions and login tokens."
        />
      </Action>
      {!isSelf && (
        <Action
          label="Delete"
          kind="danger"
          needs="admin"
          ask={`Delete ${name}?`}
          run={() => callApi("DELETE /users/:name", { name: uid })}
          done={`${name} is deleted`}
        >
          <p>The user's sessions and login tokens are revoked immediately.</p>
        </Action>
      )}
    </Item>
  );
}
