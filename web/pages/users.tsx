import type { User, UserList } from "#shared/contract/users.ts";
import { call, NATIVE } from "#web/data/api-client.ts";
import { useSnapshot } from "#web/data/live-state.ts";
import { useQueryAt } from "#web/data/query-hooks.ts";
import { Action } from "#web/components/action-button.tsx";
import { SelectField, Field, type FormValues } from "#web/components/form-fields.tsx";
import { LoginTokens } from "#web/components/login-tokens.tsx";
import { Card, Item, Loaded, Page } from "#web/components/page-layout.tsx";
import { Badge, RelativeTime } from "#web/components/small-display-components.tsx";
import { callAsPreviewed } from "#web/components/data-loss-preview.tsx";

const USERS = `${NATIVE}/users`;
const ROLES = [
  ["admin", "Administrator", "Full access"],
  ["operator", "Operator", "Can operate and repair existing resources"],
  ["viewer", "Viewer", "Read-only access"],
] as const;

export function Users() {
  const query = useQueryAt<UserList>(USERS, ["users"]);
  const add = (values: FormValues) =>
    call("POST", USERS, { name: values("name"), password: values("password"), role: values("role") });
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
  const url = `${USERS}/${uid}`;
  const roleChange = (values: FormValues) => ({
    method: "PATCH" as const,
    path: url,
    body: { role: values("role") },
  });
  const change = (values: FormValues) => {
    const request = roleChange(values);
    return callAsPreviewed(
      { ...request, body: { ...request.body, password: values("password") || undefined } },
      values,
    );
  };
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
        preview={(values) => (isSelf ? [roleChange(values)] : [])}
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
          run={() => call("DELETE", url)}
          done={`${name} is deleted`}
        >
          <p>The user's sessions and login tokens are revoked immediately.</p>
        </Action>
      )}
    </Item>
  );
}
