package source

// Without returns b without the rows for which drop returns true, with At renumbered to match. It reuses b.Rows.
func (b Batch) Without(drop func(*Row) bool) Batch {
	total, kept := len(b.Rows), []int(nil)
	for i := range b.Rows {
		if !drop(&b.Rows[i]) {
			b.Rows[len(kept)] = b.Rows[i]
			kept = append(kept, i)
		}
	}
	b.Rows = b.Rows[:len(kept)]
	if at := b.At; at != nil && len(kept) < total {
		b.At = func(n int) Position { // the commit boundary may follow dropped rows
			from, to := 0, total
			if n > 0 {
				from = kept[n-1] + 1
			}
			if n < len(kept) {
				to = kept[n]
			}
			for ; from <= to; from++ {
				if p := at(from); p != "" {
					return p
				}
			}
			return ""
		}
	}
	return b
}

// MapPositions returns b with f applied to each of its positions.
func (b Batch) MapPositions(f func(Position) Position) Batch {
	if at := b.At; at != nil {
		b.At = func(n int) Position {
			if p := at(n); p != "" {
				return f(p)
			}
			return ""
		}
	}
	if b.Position != "" {
		b.Position = f(b.Position)
	}
	return b
}
