package cmdline

// Manual returns the address of a page of the manual, such as "operate/purge.md#altered-rows".
func Manual(page string) string {
	return "https://github.com/outboxd/outboxd/blob/main/docs/" + page
}
