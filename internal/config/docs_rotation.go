package config

import "strings"

// docsRotation is the last section of docs/reference/configuration.md. In it, ´ stands for a backquote.
var docsRotation = strings.ReplaceAll(`
## Rotating secrets

To rotate a secret or a certificate, replace its file. Environment variables and the env file are read only at startup. Under systemd, see [Secret files](../start/install.md#other-secret-files).

| File | What is reread | When |
|---|---|---|
| ´OUTBOXD_SOURCE_URL_FILE´, ´OUTBOXD_MAINTENANCE_URL_FILE´ | The user and the password | Each connection |
| ´OUTBOXD_SOURCE_PASSWORD_FILE´ | The password | Each connection |
| CA, certificate, key and ´passfile´ in a database URL | The contents, at the same path | Each connection |
| Kafka's CA, certificate and key | The contents | Each connection |
| Kafka's SASL password, OAuth client secret and token | The contents. A new SASL user name or OAuth client ID needs a restart. | Each authentication or token request |
| Schema Registry URL, user, password and TLS files | The contents; of the URL, the user and the password | Each request |
| ´OUTBOXD_HTTP_TOKEN_FILE´, ´OUTBOXD_HTTP_VIEW_TOKEN_FILE´ | The token. Requests are refused while the file is empty. | Each request |

Open connections are kept. After startup, a refused or unreadable secret never stops an active instance or a standby: events wait, and none are lost.

### Database credentials

The file and the server can change in either order. outboxd logs a warning in each of these cases:

| Case | Response |
|---|---|
| The file is empty, missing or half written | Uses the last accepted credentials |
| The URL names another database | Refuses the file, and uses the last accepted credentials. Restore it before a restart. |
| The URL has other hosts or parameters | Uses only its user and password until a restart |
| The server refuses the file's new credentials | Uses the last accepted ones, and changes over when the server refuses those |
| The server refuses the password | Tries it every 30 s, and a changed file at once |
| The same, with ´FAILED_LOGIN_ATTEMPTS´ (MySQL) or ´max_password_errors´ (MariaDB) | Does not try it again until the file changes or outboxd restarts |

A rotation thus causes one failed login for each instance, and so does each start or command with the wrong password. A login whose answer the network loses can count too. Set the server's limit well above the number of instances that share the account.

On Postgres, a role that will be dropped must not own the publication, because changing its owner causes [´publication_lost´](errors.md#publication_lost). Create it with ´outboxd setup´ as a permanent role. If the role that creates it is only a member of the table's owner, outboxd gives it to that owner, provided that the owner has ´CREATE´ on the database.
`, "´", "`")
