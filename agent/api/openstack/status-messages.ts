/** OpenStack's default error messages by HTTP status, which come from its web framework. */
export const STATUS_MESSAGES = {
  400: "The server could not comply with the request since it is either malformed or otherwise incorrect.",
  404: "The resource could not be found.",
} as const;
