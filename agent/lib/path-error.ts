import { getSystemErrorMessage } from "node:util";

import { AppError } from "#shared/errors/app-error.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";

/** Describes a failed operation on a path. Node's own message would repeat the path, and name the system call. */
export function pathError(path: string, error: unknown, advice?: string): AppError<"path_error"> {
  const errno = errorCode(error);
  const number = error instanceof Error && "errno" in error ? Number(error.errno) : 0;
  const cause = number < 0 ? `${errno}: ${getSystemErrorMessage(number)}` : errorMessage(error);
  const facts = { path, cause, ...(errno !== null && { errno }) };
  return new AppError("path_error", facts, advice && `${path}: ${cause}; ${advice}`);
}
