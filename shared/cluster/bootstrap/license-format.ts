import { LICENSE_CHARS_MAX } from "#shared/registry/limits.ts";

/** License format errors, reported in `error_details.violation` of the bootstrap API's `invalid_license`. */
export type LicenseViolation = "too_long" | "bad_format" | "no_content" | "bad_base64";

const FRAME = /^-----\s*LICENSE START\s*-----([^]*)-----\s*LICENSE END\s*-----$/;
/** An ellipsis is accepted because the bootstrap API's documented example abbreviates its license with one. */
const ELLIPSIS = "...";
const PART = /^[A-Za-z0-9+/]*={0,2}$/;
const BASE64 = /^(?:[A-Za-z0-9+/]{4})*(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?$/;

/**
 * Validates the license format: base64 between start and end markers, with whitespace anywhere (scripts mangle line
 * breaks). Returns null if valid or empty (no license). Licenses are only stored and displayed, never interpreted or
 * enforced.
 */
export function licenseViolation(text: string): LicenseViolation | null {
  const license = text.trim();
  if (license === "") return null;
  if (text.length > LICENSE_CHARS_MAX) return "too_long";
  const [, inner] = FRAME.exec(license) ?? [];
  if (inner === undefined) return "bad_format";
  const content = inner.replaceAll(/\s/g, "");
  if (content === "") return "no_content";
  const isValid = content.includes(ELLIPSIS)
    ? content.split(ELLIPSIS).every((part) => PART.test(part))
    : BASE64.test(content);
  return isValid ? null : "bad_base64";
}
