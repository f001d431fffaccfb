import { type TSchema, Type } from "typebox";

import { described, object, type OperationDetails, returns, Text } from "#agent/api/openapi/operation.ts";

export const byUuid = (schema: TSchema): TSchema => Type.Record(Text, schema);

export const enveloped = (schema: TSchema, more: OperationDetails = {}): OperationDetails =>
  returns(
    object({
      error: object({ code: Type.Literal(0), message: Type.Literal("ok") }),
      data: schema,
      status: Type.Literal(true),
    }),
    more,
  );
export const withLogins = (schema: TSchema, more: OperationDetails = {}): OperationDetails =>
  enveloped(schema, {
    ...more,
    query: { logins: described(Type.Literal("masked"), "Hides passwords from administrators, too.") },
  });
export const NO_DATA = enveloped(object({}));
