// This file implements the pages of backup destinations and of the default backup policy.

package ui

import (
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

type destinationListPage struct {
	Destinations []api.Destination
	Policies     api.BackupSettings
	Notice       string
}

func showDestinations(v *pageRequest) (err error) {
	ctx, cancel := v.withTimeout()
	defer cancel()
	p := destinationListPage{Notice: settingsNotices[v.URL.Query().Get("done")]}
	if p.Destinations, err = v.Destinations(ctx); err != nil {
		return err
	}
	if p.Policies, err = v.BackupSettings(ctx, api.Query{Namespace: cluster.AllNamespaces}); err != nil {
		return err
	}
	return v.render("destinations", pageInfo{title: backupsLink.Label, section: "settings"}, p)
}

// changeDestination handles the list's actions.
func changeDestination(v *pageRequest) error {
	ctx, cancel := v.withTestTimeout()
	defer cancel()
	name, done, err := v.PostFormValue("name"), "", errUnknownAction
	switch v.PostFormValue("do") {
	case "test":
		results, err := v.TestDestination(ctx, name)
		if err != nil {
			return err
		}
		return v.renderResult("settings", testResults("Test of destination "+name, results, backupsLink))
	case "delete":
		done, err = "kept", v.DeleteDestination(ctx, name, v.PostFormValue("force") != "")
	case "unschedule":
		done = "unscheduled"
		_, err = v.SetBackupPolicy(ctx, nil)
	}
	if err != nil {
		return err
	}
	return v.redirect(backupsLink.URL + "?done=" + done)
}

func addDestination(v *pageRequest) error {
	ctx, cancel := v.withTestTimeout()
	defer cancel()
	if err := v.require(ctx, api.WriteOperator, cluster.AllNamespaces); err != nil {
		return err
	}
	var name string
	var d api.DestinationConfig
	p := formPage{Title: "Add a backup destination", Parent: backupsLink, Submit: "Test and add",
		Note: "Nothing is backed up until a policy names the destination.", Groups: []fieldGroup{{Fields: []formField{
			{Name: "name", Label: "Name", Example: "offsite", Required: true, to: &name},
			{Name: "location", Label: "Location", Example: "s3://backups/cluster", Required: true, to: &d.Location,
				Hint: "s3://BUCKET/PREFIX, or a directory that exists on the nodes, such as an NFS mount."},
			{Name: "recipients", Label: "Encrypt to", Example: "age1…", Multiline: true, to: &d.Recipients,
				Hint: "Public age keys, one per line. Without one, volume backups are not encrypted."},
		}}, {Title: "S3", Fields: []formField{
			{Name: "endpoint", Label: "Endpoint", Example: "https://s3.example.org", to: &d.Endpoint, Hint: "The default is Amazon S3."},
			{Name: "region", Label: "Region", to: &d.Region},
			{Name: "style", Label: "Addressing style", to: &d.AddressingStyle, Choices: choices("", "Automatic", "path", "Path", "virtual", "Virtual host")},
			{Name: "key", Label: "Access key ID", Secret: true, to: &d.AccessKeyID, Hint: "Without one, requests to the bucket are anonymous."},
			{Name: "secret", Label: "Secret access key", Secret: true, to: &d.SecretAccessKey, Hint: "Both are stored encrypted, and are never shown again."},
		}}}}
	return v.serveForm("settings", p, func() error {
		d.AccessKeyID, d.SecretAccessKey = strings.TrimSpace(d.AccessKeyID), strings.TrimSpace(d.SecretAccessKey)
		results, err := v.PutDestination(ctx, name, d, false)
		if err != nil {
			return err
		}
		return v.renderResult("settings", testResults("Destination "+name+" was added", results, backupsLink))
	})
}

// editBackupPolicy sets the default policy for volumes.
func editBackupPolicy(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	if err := v.require(ctx, api.WriteOperator, cluster.AllNamespaces); err != nil {
		return err
	}
	settings, err := v.BackupSettings(ctx, api.Query{Namespace: cluster.AllNamespaces})
	if err != nil {
		return err
	}
	var policy cluster.BackupPolicy
	if settings.Volumes != nil {
		policy = *settings.Volumes
	}
	exclude := strings.Join(policy.Exclude.List(), "\n") // a list field would split a pattern at its commas
	destination := formField{Name: "destination", Label: "Destination", Required: true, to: &policy.Destination}
	for _, name := range settings.Destinations {
		destination.Choices = append(destination.Choices, formChoice{Value: name, Label: name})
	}
	p := formPage{Title: "Backup policy for all volumes", Parent: backupsLink, Submit: "Save policy",
		Note: "A volume’s own policy and its node’s backup block take precedence. The first backup is made at once.",
		Groups: []fieldGroup{{Fields: []formField{destination,
			{Name: "interval", Label: "Interval", Example: "24h", to: &policy.Interval},
			{Name: "cron", Label: "Cron expression", Example: "0 3 * * *", to: &policy.Cron, Hint: "Use it instead of an interval."},
			{Name: "zone", Label: "Time zone", Example: "UTC", to: &policy.TimeZone,
				Hint: "For the cron expression, and for the days, weeks and months to keep."},
			{Name: "exclude", Label: "Exclude", Example: "**/*.log", Multiline: true, to: &exclude,
				Hint: "Paths to leave out, from each volume’s root. One pattern per line."},
		}}, {Title: "Retention", Fields: []formField{
			{Name: "keep", Label: "Backups to keep", Example: "14", to: &policy.Keep,
				Hint: "The newest ones. The default is 14, or 1 with daily, weekly or monthly backups."},
			{Name: "age", Label: "Maximum age", to: &policy.KeepFor, Hint: "Limits those to an age, such as 720h. The newest always stays."},
			{Name: "daily", Label: "Daily backups", to: &policy.KeepDaily, Hint: "Also keeps the last backup of this many days."},
			{Name: "weekly", Label: "Weekly backups", to: &policy.KeepWeekly, Hint: "Also keeps the last backup of this many weeks."},
			{Name: "monthly", Label: "Monthly backups", to: &policy.KeepMonthly, Hint: "Also keeps the last backup of this many months."},
		}}, {Title: "Test restores", Fields: []formField{
			{Name: "test", Label: "Test interval", Example: "168h", to: &policy.TestEvery,
				Hint: "Restores the newest backup into a scratch volume, and starts an isolated copy of its service."},
			{Name: "sample", Label: "Only read the backup, or a sample of it", to: &policy.TestSample},
		}}}}
	return v.serveForm("settings", p, func() error {
		var patterns []string
		for line := range strings.Lines(exclude) {
			if line = strings.TrimSpace(line); line != "" {
				patterns = append(patterns, line)
			}
		}
		policy.ModifyTime, policy.Exclude = 0, cluster.NewExcludePatterns(patterns)
		warnings, err := v.SetBackupPolicy(ctx, &policy)
		if err != nil {
			return err
		}
		if len(warnings) > 0 {
			return v.renderResult("settings", resultPage{Title: "The backup policy was saved", Warnings: warnings, Next: backupsLink})
		}
		return v.redirect(backupsLink.URL + "?done=policy")
	})
}
