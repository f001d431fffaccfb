import { Type, type Static } from "typebox";

// Tags in the native API (docs/reference/api/native.md).

const Name = Type.Optional(Type.String({ minLength: 1, maxLength: 256 }));

/** What has the tags. Without a field, it is the cluster. */
export const TagSubject = Type.Object({ host: Name, group: Name, instance: Name, network: Name });
export type TagSubject = Static<typeof TagSubject>;

export const TagList = Type.Object({ tags: Type.Array(Type.String()) });
export const TagChange = Type.Object(
  { ...TagSubject.properties, tags: Type.Array(Type.String(), { minItems: 1 }) },
  { additionalProperties: false },
);
