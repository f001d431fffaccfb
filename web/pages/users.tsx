import { nativeRequest } from "#shared/contract/native-request.ts";
import type { User } from "#shared/contract/users.ts";
import { useSnapshot } from "#web/data/live-state.ts";
import { useQuery } from "#web/data/query-hooks.ts";
import { Action } from "#web/components/action-button.tsx";
import { SelectField, Field, type FormValues } from "#web/components/form-fields.tsx";
import { LoginTokens } from "#web/components/login-tokens.tsx";
import { Card, Item, Loaded, Page } from "#web/components/page-layout.tsx";
import { Badge, RelativeTime } from "#web/components/small-display-components.tsx";
import { callAsPreviewed } from "#web/components/data-loss-preview.tsx";
import { callApi } from "#web/data/api-client.ts";

const ROLES = [
  ["admin", "Administrator", "Full access"],
  ["operator", "Operator", "Can operate and repair existing resources"],
  ["viewer", "Viewer", "Read-only access"],
] as const;

const roleIn = (values: FormValues) => values("role") as User["role"];

export function Users() {
  const query = useQuery(nativeRequest("GET /users"), ["users"]);
  const add = (values: FormValues) =>
    callApi("POST /users", {
      body: { name: values("name"), password: values("password"), role: roleIn(values) },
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

function RoleChoice({ chosen }: { readonly chosen: string }) {
  // Preselect the role by sorting it first: `selected` would reset the user's choice on every live update.
  const roles = ROLES.toSorted(([a], [b]) => Number(b === chosen) - Number(a === chosen));
  return (
    <SelectField label="Role" name="role">
      {roles.map(([role, name, may]) => (
        <option key={role} value={role}>
          {name}: {may.toLowerCase()}
        </option>
      ))}
    </SelectField>
  );
}

function UserItem({ uid, name, role, has_password, password_changed_at_ms }: User) {
  const isSelf = useSnapshot().user.name === name;
  const changeRequest = (values: FormValues, password?: string) =>
    nativeRequest("PATCH /users/:name", { name: uid, body: { role: roleIn(values), password } });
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
        has_password ? (
          <>
            Password set <RelativeTime ms={password_changed_at_ms} />
          </>
        ) : (
          "No password yet"
        )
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
        <RoleChoice chosen={role} />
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
