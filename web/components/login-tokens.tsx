import { useState } from "preact/hooks";

import { nativeRequest, type ResponseOf } from "#shared/contract/native-request.ts";
import { callApi, sendWithPassword } from "#web/data/api-client.ts";
import { useSnapshot } from "#web/data/live-state.ts";
import { useQuery } from "#web/data/query-hooks.ts";

import { Action } from "./action-button.tsx";
import { Field, type FormValues } from "./form-fields.tsx";
import { Card, Item } from "./page-layout.tsx";
import { CopyableText, RelativeTime } from "./small-display-components.tsx";

const DAY_S = 86_400;

/** Every user may create and revoke their own tokens. Only administrators see those of others. */
export function LoginTokens() {
  const { name } = useSnapshot().user;
  const list = useQuery(nativeRequest("GET /login-tokens"), ["users", "loginTokens"]).value;
  const tokens = [...(list?.tokens ?? []), ...(list?.expired ?? [])];
  const [created, setCreated] = useState<ResponseOf<"POST /login-tokens"> | null>(null);
  const create = async (values: FormValues): Promise<void> => {
    const body = { note: values("note"), ttl_s: Number(values("days")) * DAY_S };
    setCreated(
      await sendWithPassword(nativeRequest("POST /login-tokens", { body }), name, values("password")),
    );
  };
  const revoke = async (id: string): Promise<void> => {
    await callApi("DELETE /login-tokens/:id", { id });
    if (id === created?.id) setCreated(null);
  };
  return (
    <Card
      title="Login tokens"
      aside={
        <Action
          label="Create token"
          needs="viewer"
          ask="Create a login token"
          run={create}
          done="The token is created"
        >
          <p>The token logs in as {name}, until it expires or your password changes.</p>
          <Field label="Purpose" name="note" />
          <Field
            label="Days until it expires"
            name="days"
            type="number"
            min={1}
            max={366}
            defaultValue="90"
          />
          <Field label="Your password" name="password" type="password" autocomplete="current-password" />
        </Action>
      }
    >
      {created !== null && (
        <div class="stack tight">
          <p class="note good">
            Copy the token now: it is shown only once. Send it as <code>Authorization: Bearer TOKEN</code>.
          </p>
          <CopyableText text={created.token} what="the token" />
        </div>
      )}
      {tokens.length === 0 && <p class="muted">None yet. A login token lets a script use the APIs as you.</p>}
      <ul class="list">
        {tokens.map(({ id, user, note, expires_at_ms }) => (
          <Item
            key={id}
            title={note}
            about={
              <>
                Logs in as {user} · {list?.expired?.some((one) => one.id === id) ? "expired" : "expires"}{" "}
                <RelativeTime ms={expires_at_ms} />
              </>
            }
          >
            <Action
              label="Revoke"
              kind="danger"
              needs="viewer"
              ask={`Revoke the token “${note}”?`}
              run={() => revoke(id)}
              done="The token is revoked"
            />
          </Item>
        ))}
      </ul>
    </Card>
  );
}
