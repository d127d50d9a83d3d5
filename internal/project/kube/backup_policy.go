// This file reads the backup policy in the annotations of a claim.

package kube

import (
	"encoding/json"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/storage/backupspec"
)

// backupAnnotation is "true" or "false". Followed by a dot, it precedes a key of the policy.
const backupAnnotation = ownAnnotationPrefix + "backup"

// readBackupPolicy returns the policy of a claim or a claim template, or nil if it has no valid one.
func readBackupPolicy(root field) *cluster.BackupPolicy {
	var p cluster.BackupPolicy
	var last field
	valid := true
	for _, a := range root.get("metadata", "annotations").entries() {
		switch key, isSetting := strings.CutPrefix(a.key(), backupAnnotation+"."); {
		case a.key() == backupAnnotation:
			last, p.Off = a, a.oneOf("true", "false") == "false"
		case isSetting:
			last = a
			if err := backupspec.Set(&p, key, annotationValues(key, a.str()), time.ParseDuration); err != nil {
				a.fail("%v", err)
				valid = false
			}
		case strings.HasPrefix(a.key(), ownAnnotationPrefix):
			a.warn("unknown annotation, which has no effect: a claim takes %s and %[1]s.KEY", backupAnnotation)
		}
	}
	if last.reader == nil || !valid {
		return nil
	}
	if err := p.Validate(); err != nil {
		last.fail("%v", err)
		return nil
	}
	return &p
}

// annotationValues reads the patterns to exclude as a JSON array or a single one. It returns nil for an
// invalid array.
func annotationValues(key, text string) (values []string) {
	if text = strings.TrimSpace(text); key != backupspec.ExcludeKey || !strings.HasPrefix(text, "[") {
		return []string{text}
	}
	if json.Unmarshal([]byte(text), &values) != nil {
		return nil
	}
	return values
}
