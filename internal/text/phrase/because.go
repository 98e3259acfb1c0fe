package phrase

// Because returns ", because REASON", or "" for an empty reason.
func Because(reason string) string {
	if reason == "" {
		return ""
	}
	return ", because " + reason
}
