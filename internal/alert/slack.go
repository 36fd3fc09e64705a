package alert

import (
	"context"
	"strings"

	"github.com/scloudstack/pharos/policy"
)

// Limits in bytes. A message stays below 2,000 characters, the lowest limit of the compatible chats.
const (
	maxChatText    = 1300
	maxChatCommand = 600
)

// slack sends each event to an incoming webhook of a chat. It uses only the field text, which all
// chats with this format accept.
type slack struct{ *webhook }

func (s slack) send(ctx context.Context, e Event) error {
	return s.post(ctx, map[string]string{"text": chatMessage(e)})
}

// chatMessage returns an event as markup. Its texts may come from any server, so they are in code
// blocks, where chats interpret no markup.
func chatMessage(e Event) string {
	head := "🟠 Warning"
	switch {
	case e.State == Cleared:
		head = "✅ Resolved"
	case e.Severity == policy.Critical:
		head = "🔴 Critical"
	case e.Severity == policy.OK:
		head = "✅ OK"
	}
	text := escapeChat(policy.Printable("[" + e.Cluster + "] " + e.Cause + ": " + e.Alarm))
	if len(text) > maxChatText {
		text = strings.ToValidUTF8(text[:maxChatText], "") + "…"
	}
	message := head + "\n```\n" + text + "\n```"
	// A part of a command is not safe to paste.
	if command := escapeChat(policy.Printable(e.Command)); command != "" && len(command) <= maxChatCommand {
		message += "\nNext step:\n```\n" + command + "\n```"
	}
	return message
}

// escapeChat disables the markup that works even in a code block: its end, the control characters
// of Slack, and mentions of everybody, which get a zero-width space.
var escapeChat = strings.NewReplacer(
	"`", "'", "&", "&amp;", "<", "&lt;", ">", "&gt;",
	"@all", "@\u200ball", "@channel", "@\u200bchannel", "@everyone", "@\u200beveryone", "@here", "@\u200bhere",
).Replace
