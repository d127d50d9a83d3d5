// Package notify sends a message when a problem starts and when it ends, to webhooks, chat services
// and mail servers. It also sends heartbeats, whose absence shows that the whole cluster is down.
//
// The state has, for each channel, the problems that were announced and the messages that await
// delivery. Both change in one log entry, so a new leader neither repeats nor loses a message. It
// sends one twice only if the old leader failed between delivering it and recording that. Only the
// timers that delay messages are in memory.
package notify
