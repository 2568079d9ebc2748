package main

import (
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/edgeproxy/edgeproxy/mesh"
)

const (
	columnGap      = 2
	minColumnWidth = 8  // fit makes no column narrower
	sentenceWidth  = 16 // a column with longer texts has sentences
)

// fitTable makes a table as narrow as the width: it leaves out columns without any value, the last
// ones first, then returns a last column of sentences as notes, one for each row, and then
// shortens the longest texts.
func fitTable(columns []column, rows [][]cell, width int) (_ []column, _ [][]cell, notes []string) {
	columns, rows = slices.Clone(columns), slices.Clone(rows)
	for i := range rows {
		rows[i] = slices.Clone(rows[i])
	}
	widths := columnWidths(columns, rows)
	for i := len(columns) - 1; i >= 0 && tableWidth(widths) > width; i-- {
		if !slices.ContainsFunc(rows, func(row []cell) bool { return row[i].text != "" && row[i].text != "-" }) {
			columns, rows = deleteColumn(columns, rows, i)
			widths = slices.Delete(widths, i, i+1)
		}
	}
	if last := len(columns) - 1; tableWidth(widths) > width && !columns[last].right && widths[last] > sentenceWidth {
		for j := range rows {
			notes = append(notes, rows[j][last].text)
			rows[j] = rows[j][:last]
		}
		columns, widths = columns[:last], widths[:last]
	}
	for tableWidth(widths) > width && narrowWidest(columns, widths) {
	}
	for _, row := range rows {
		for i := range row {
			if utf8.RuneCountInString(row[i].text) > widths[i] {
				row[i].text = shortenCell(row[i].text, widths[i])
			}
		}
	}
	return columns, rows, notes
}

// cutsCell reports whether fitTable shortens a text.
func cutsCell(columns []column, rows [][]cell, width int) bool {
	_, fitted, _ := fitTable(columns, rows, width)
	for i, row := range fitted {
		if slices.ContainsFunc(row, func(shown cell) bool { return !slices.Contains(rows[i], shown) }) {
			return true
		}
	}
	return false
}

// printUncut prints a table, or a paragraph for each row if a terminal of this width would cut a text.
// The names in a row's first cell head its paragraph.
func (c *cli) printUncut(columns []column, rows [][]cell, width int) error {
	if width == 0 || len(rows) == 0 || !cutsCell(columns, rows, width) {
		return c.printTable(columns, rows)
	}
	paragraphs := make([]string, len(rows))
	for i, row := range rows {
		paragraphs[i] = strings.ReplaceAll(printable(row[0].text), ",", "\n") + "\n"
		for j := 1; j < len(row); j++ {
			lines := wrap(fmt.Sprintf("  %-12s", columns[j].name), row[j].text, width)
			paragraphs[i] += colourText(lines, row[j].paint, c.hasColours(c.stdout))
		}
	}
	return c.print(strings.Join(paragraphs, "\n"))
}

// shortenCell cuts a longer text to the width. The ID of a replica loses its middle, because replicas differ at the end.
func shortenCell(text string, width int) string {
	runes, end := []rune(text), 0
	if _, _, isReplica := mesh.ParseReplicaID(text); isReplica {
		end = width / 2
	}
	return clip(text, width-1-end) + "…" + string(runes[len(runes)-end:])
}

// dropColumns deletes the named columns, in their order, until the table fits the width.
func dropColumns(columns []column, rows [][]cell, width int, names ...string) ([]column, [][]cell) {
	for _, name := range names {
		i := slices.IndexFunc(columns, func(c column) bool { return c.name == name })
		if i >= 0 && tableWidth(columnWidths(columns, rows)) > width {
			columns, rows = deleteColumn(columns, rows, i)
		}
	}
	return columns, rows
}

// deleteColumn deletes column i in place.
func deleteColumn(columns []column, rows [][]cell, i int) ([]column, [][]cell) {
	for j := range rows {
		rows[j] = slices.Delete(rows[j], i, i+1)
	}
	return slices.Delete(columns, i, i+1), rows
}

func columnWidths(columns []column, rows [][]cell) []int {
	widths := make([]int, len(columns))
	for i, col := range columns {
		widths[i] = utf8.RuneCountInString(col.name)
		for _, row := range rows {
			widths[i] = max(widths[i], utf8.RuneCountInString(row[i].text))
		}
	}
	return widths
}

func tableWidth(widths []int) int {
	sum := columnGap * (len(widths) - 1)
	for _, w := range widths {
		sum += w
	}
	return sum
}

// narrowWidest makes the widest column of texts narrower by one character. It returns false if none can be narrower.
func narrowWidest(columns []column, widths []int) bool {
	widest := -1
	for i, col := range columns {
		if !col.right && widths[i] > max(minColumnWidth, len(col.name)) && (widest < 0 || widths[i] > widths[widest]) {
			widest = i
		}
	}
	if widest < 0 {
		return false
	}
	widths[widest]--
	return true
}
