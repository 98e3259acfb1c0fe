//go:build !realtime

package overdue

const strict = false
