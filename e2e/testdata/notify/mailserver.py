"""Runs aiosmtpd on loopback, and appends each mail to the file "mailbox".

Port 587 requires STARTTLS and offers only AUTH LOGIN, 465 has implicit TLS, and 25 has neither TLS
nor a login.
"""
import asyncio
import email
import email.policy
import ssl

from aiosmtpd.smtp import SMTP, AuthResult


class Mailbox:
    async def handle_RCPT(self, server, session, envelope, address, options):
        if address.startswith("unknown@"):
            return "550 no such user"
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(self, server, session, envelope):
        mail = email.message_from_bytes(envelope.content, policy=email.policy.default)
        with open("mailbox", "a", encoding="utf-8") as out:
            print(envelope.mail_from, "to", *envelope.rcpt_tos, "|", mail["Subject"], "|", *mail.get_content().split(), file=out)
        return "250 OK"


def authenticate(server, session, envelope, mechanism, data):
    return AuthResult(success=(data.login, data.password) == (b"alerts@example.org", b"pass word"), handled=False)


async def main():
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain("mail.crt", "mail.key")

    async def listen(port, implicit=None, **options):
        await asyncio.get_running_loop().create_server(lambda: SMTP(Mailbox(), hostname="mail.test", **options), "127.0.0.1", port, ssl=implicit)

    await listen(587, tls_context=tls, require_starttls=True, authenticator=authenticate, auth_required=True, auth_exclude_mechanism=["PLAIN"])
    await listen(465, tls, authenticator=authenticate, auth_require_tls=False)
    await listen(25)
    print("ready", flush=True)
    await asyncio.Event().wait()


asyncio.run(main())
