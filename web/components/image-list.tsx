import { usersOf, type ImageList } from "#shared/contract/images-and-secrets.ts";
import type { BodyOf } from "#shared/contract/native-request.ts";
import { callApi } from "#web/data/api-client.ts";
import { capitalize, formatList } from "#web/data/formatting.ts";

import { Action } from "./action-button.tsx";
import { Field, LinesField, linesOf, SelectField, type FormValues } from "./form-fields.tsx";
import { Card, Item } from "./page-layout.tsx";
import { Badge, RelativeTime } from "./small-display-components.tsx";
import { imageLabel, KIND_NAMES } from "./workload-fields.tsx";

/** Lists the newest version of each image, and older ones while something needs them. */
export function Images({ images, host_images: ofHosts, refusing_hosts: refusing }: ImageList) {
  const shown = images
    .map((image) => ({ ...image, users: usersOf(image) }))
    .filter(
      ({ name, version, users }) =>
        users.length > 0 || !images.some((other) => other.name === name && other.version > version),
    );
  return (
    <Card title="Images" aside={<AddImageButton />}>
      {images.length + ofHosts.length === 0 && (
        <p class="muted">
          No images yet. An image is the program, container or VM system that instances run.
        </p>
      )}
      {images.length > 0 && refusing.length > 0 && (
        <p class="note warn">
          Images that are added here do not run on {formatList(refusing)} until root allows it there with{" "}
          <code>touch /etc/muster/allow-images</code>.
        </p>
      )}
      <ul class="list">
        {shown.map(({ id, kind, by, created_at_ms, users }) => (
          <Item
            key={id}
            title={imageLabel(id)}
            about={
              <>
                Added by {by}, <RelativeTime ms={created_at_ms} />
                {users.length > 0 && ` · used by ${formatList(users)}`}
              </>
            }
          >
            <KindBadge kind={kind} />
          </Item>
        ))}
        {ofHosts.map(({ name, kind, hosts }) => (
          <Item
            key={`${name} ${kind}`}
            title={name}
            about={`Defined in the settings of ${formatList(hosts)}`}
          >
            <KindBadge kind={kind} />
          </Item>
        ))}
      </ul>
    </Card>
  );
}

function KindBadge({ kind }: { readonly kind: string }) {
  return <Badge tone="quiet">{capitalize(KIND_NAMES[kind] ?? kind)}</Badge>;
}

function AddImageButton() {
  const add = (values: FormValues) => {
    const command = linesOf(values("command"));
    return callApi("POST /images", {
      body: {
        name: values("name"),
        kind: values("kind") as BodyOf<"POST /images">["kind"],
        command: command.length === 0 ? undefined : command,
        file:
          values("url") === ""
            ? undefined
            : { url: values("url"), checksum: values("checksum") || undefined },
      },
    });
  };
  return (
    <Action label="Add image" needs="admin" ask="Add an image" run={add} done="The image is added">
      <p>
        An existing name gets a new version. To upload a file or pull from a container registry, use{" "}
        <code>muster images add</code>.
      </p>
      <div class="pair">
        <Field label="Name" name="name" />
        <SelectField label="Kind" name="kind">
          {Object.entries(KIND_NAMES).map(([kind, name]) => (
            <option key={kind} value={kind}>
              {capitalize(name)}
            </option>
          ))}
        </SelectField>
      </div>
      <LinesField
        label="Command"
        name="command"
        placeholder={"/run/image/server\n--verbose"}
        hint="The program, then one argument per line. A VM has none."
      />
      <Field
        label="File URL (optional)"
        name="url"
        required={false}
        hint="A program, tar archive or VM disk, which the hosts download."
      />
      <Field
        label="Checksum of the file"
        name="checksum"
        required={false}
        hint="SHA-256 or SHA-512, in hex."
      />
    </Action>
  );
}
