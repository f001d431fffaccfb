import type { LoginTokenList } from "#shared/contract/login-tokens.ts";
import type { User } from "#shared/contract/users.ts";
import { call, NATIVE, path } from "#web/data/api-client.ts";
import { useSnapshot } from "#web/data/live-state.ts";
import { useQuery } from "#web/data/query-hooks.ts";
import { Action } from "#web/components/action-button.tsx";
import { SelectField, Field, type FormValues } from "#web/components/form-fields.tsx";
import { Card, Item, Loaded, Page } from "#web/components/page-layout.tsx";
import { Badge, RelativeTime } from "#web/components/small-display-components.tsx";

const USERS = "/v1/users";
const TOKENS = `${NATIVE}/login-tokens`;
const ROLES = [
  ["admin", "Administrator", "Full access"],
  ["operator", "Operator", "Can operate and repair existing resources"],
  ["viewer", "Viewer", "Read-only access"],
] as const;

export function Users() {
  const query = useQuery<User[]>(USERS, ["users"]);
  const tokens = useQuery<LoginTokenList>(TOKENS, ["users", "loginTokens"]).value?.tokens ?? [];
  const add = (values: FormValues) =>
    call("POST", USERS, { email: values("name"), password: values("password"), role: values("role") });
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
        {(users) =>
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
      {tokens.length > 0 && (
        <Card title="Login tokens">
          <ul class="list">
            {tokens.map(({ id, user, note, expires_at_ms }) => (
              <Item
                key={id}
                title={note}
                about={
                  <>
                    Logs in as {user} · expires <RelativeTime ms={expires_at_ms} />
                  </>
                }
              >
                <Action
                  label="Revoke"
                  kind="danger"
                  needs="admin"
                  ask={`Revoke the token “${note}”?`}
                  run={() => call("DELETE", TOKENS + path`/${id}`)}
                  done="The token is revoked"
                />
              </Item>
            ))}
          </ul>
        </Card>
      )}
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

function UserItem({ uid, email, role, password_issue_date }: User) {
  const isSelf = useSnapshot().user.name === email;
  const url = `${USERS}/${uid}`;
  const change = (values: FormValues) =>
    call("PUT", url, {
      role: values("role"),
      ...(values("password") !== "" && { password: values("password") }),
    });
  return (
    <Item
      title={
        <>
          {email} {isSelf && <Badge tone="quiet">You</Badge>}
        </>
      }
      about={
        <>
          Password set <RelativeTime ms={Date.parse(password_issue_date)} />
        </>
      }
    >
      <Action label="Edit" needs="admin" ask={`Edit ${email}`} run={change} done={`${email} is updated`}>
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
          ask={`Delete ${email}?`}
          run={() => call("DELETE", url)}
          done={`${email} is deleted`}
        >
          <p>The user's sessions and login tokens are revoked immediately.</p>
        </Action>
      )}
    </Item>
  );
}
