import type { CertificateSubject } from "./generate-certificate.ts";

// Serializes the agent's request to the child process that generates certificates.

export function toWire(subject: CertificateSubject): string {
  return JSON.stringify(subject);
}

export function fromWire(text: string): CertificateSubject {
  const subject = JSON.parse(text) as Omit<CertificateSubject, "notBefore" | "notAfter"> & {
    readonly notBefore: string;
    readonly notAfter: string;
  };
  return { ...subject, notBefore: new Date(subject.notBefore), notAfter: new Date(subject.notAfter) };
}
