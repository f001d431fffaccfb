import { Type } from "typebox";

import { Nullable } from "#shared/model/nullable.ts";
import { GROUP_NAME_CHARS_MAX } from "#shared/registry/limits.ts";

// Networks in the native API (docs/reference/api/native.md).

const Text = Type.String();
const closed = { additionalProperties: false };

export const NetworkList = Type.Object({
  networks: Type.Array(
    Type.Object({
      name: Text,
      uuid: Text,
      subnet: Text,
      gateway: Nullable(Text),
      /** The number of addresses that are neither reserved nor in use. */
      free_count: Type.Integer(),
      /** The host groups that are connected. `link` is the bridge, or the routing table of a routed network. */
      links: Type.Array(Type.Object({ group: Text, mode: Text, link: Text, vlan: Text })),
      instances: Type.Array(Text),
      tags: Type.Array(Text),
    }),
  ),
});

export const NewNetwork = Type.Object(
  {
    name: Type.String({ maxLength: GROUP_NAME_CHARS_MAX, pattern: "^[\\w.-]+$" }),
    subnet: Type.String({ pattern: "^[\\d.]{7,15}/\\d{1,2}$", description: "IPv4, in CIDR notation." }),
    gateway: Type.Optional(Type.String({ minLength: 1, maxLength: 15 })),
  },
  closed,
);

export const NetworkLink = Type.Object(
  {
    bridge: Type.String({ minLength: 1, maxLength: 256, description: "The bridge on the group's hosts." }),
    vlan: Type.Optional(Type.Integer({ minimum: 1, maximum: 4094 })),
  },
  closed,
);
