import { useState } from "preact/hooks";

import type { NewJoinToken } from "#shared/contract/native-api.ts";
import { nativeRequest } from "#shared/contract/native-request.ts";
import { useQuery } from "#web/data/query-hooks.ts";
import { capitalize } from "#web/data/formatting.ts";
import { Action, useHasRole } from "#web/components/action-button.tsx";
import { Card, Item, Page } from "#web/components/page-layout.tsx";
import { Badge, CopyableText, HostLink, RelativeTime } from "#web/components/small-display-components.tsx";
import { callApi } from "#web/data/api-client.ts";

export function AddHosts() {
  const [created, setCreated] = useState<NewJoinToken | null>(null);
  const isAdmin = useHasRole("admin");
  const tokens =
    useQuery(isAdmin ? nativeRequest("GET /tokens") : null, ["tokens", "members"]).value?.tokens ?? [];
  const joined = tokens.find(({ id }) => id === created?.id)?.used_by?.name;
  const createToken = async () => setCreated(await callApi("POST /tokens", { body: {} }));
  const command = `sudo muster join ${created?.token}`;
  return (
    <Page
      title="Add hosts"
      under={["Overview", ""]}
      about="Install the package on each new host, then run a join command."
    >
      <ol class="card steps">
        <li>
          <h2>Install muster on the new host</h2>
          <CopyableText text="sudo apt install ./muster_*.deb" what="the install command" />
        </li>
        <li>
          <h2>Run the join command on the new host</h2>
          <p class="muted">
            A join command admits one host, expires after a day, and is shown only once. Keep it as secret as
            a password.
          </p>
          {created !== null && !joined && (
            <CopyableText text={command} shown={`${command.slice(0, 44)}…`} what="the join command" />
          )}
          <Action
            label={created === null ? "Create a join command" : "Create another"}
            {...(created === null && { kind: "primary" })}
            needs="admin"
            run={createToken}
            done="The join command is ready"
          />
          {!isAdmin && <p class="note quiet">Only an administrator can create a join command.</p>}
        </li>
        <li>
          <h2>Wait for the host to join</h2>
          <div role="status">
            {joined ? (
              <p class="note good">
                <HostLink name={joined} /> has joined.
              </p>
            ) : (
              <p class="muted">
                {created === null
                  ? "The host appears here as soon as it has joined."
                  : "Waiting for the host…"}
              </p>
            )}
          </div>
        </li>
      </ol>
      {tokens.length > 0 && (
        <Card title="Join commands">
          <ul class="list">
            {tokens
              .toSorted((a, b) => b.created_at_ms - a.created_at_ms)
              .map(({ id, state, used_by, created_by, created_at_ms, note }) => (
                <Item
                  key={id}
                  title={used_by ? `Used by ${used_by.name ?? "a former member"}` : note || "Not used"}
                  about={
                    <>
                      Created by {created_by}, <RelativeTime ms={created_at_ms} />
                    </>
                  }
                >
                  <Badge tone={state === "valid" ? "good" : "quiet"}>{capitalize(state)}</Badge>
                  {state === "valid" && (
                    <Action
                      label="Revoke"
                      needs="admin"
                      run={() => callApi("DELETE /tokens/:id", { id })}
                      done="The join command is revoked"
                    />
                  )}
                </Item>
              ))}
          </ul>
        </Card>
      )}
    </Page>
  );
}
