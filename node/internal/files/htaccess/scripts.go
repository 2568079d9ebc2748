package htaccess

import "regexp"

// This file has the lines that turn PHP off and on, as in a directory for uploads.

const phpExtension = ` (.* )?\.?php( |$)`

var (
	turnsPHPOff = regexp.MustCompile(`^(php_(admin_)?(flag|value) engine (off|0|false)\b|remove(handler|type)` + phpExtension +
		`|(sethandler|forcetype) ` + noPHP + `( |$)|add(handler|type) ` + noPHP + phpExtension + `)`)
	turnsPHPOn = regexp.MustCompile(`^(php_(admin_)?(flag|value) engine (on|1|true)\b` +
		`|sethandler \S*(php|fcgi)|add(handler|type) \S*(php|fcgi)\S*` + phpExtension + `)`)
)

// noPHP matches the usual handlers and types that run no PHP.
const noPHP = `(none|default-handler|cgi-script|text/plain|application/x-httpd-php-source|drupal_security\w*)`

// phpSwitch is one such line.
type phpSwitch struct {
	line    int
	matches func(name string) bool // nil outside of <Files> and <FilesMatch>
	isOff   bool
}

// switchPHP adds a line that turns PHP off or on, unless it has a condition.
func (p *parser) switchPHP(isOff bool) {
	b := p.current()
	if b.reaches != yes || b.section.isInexact {
		p.ignoreLine()
	}
	if b.reaches == yes {
		p.file.switches = append(p.file.switches, phpSwitch{p.line, b.section.matches, isOff})
	}
}

// StopsScript returns the line that turns PHP off for a name in the last directory, or 0. by is the position of its file.
// The last line that applies wins, and those within <Files> and <FilesMatch> come after all others.
func (p Path) StopsScript(name string) (line, by int) {
	var last phpSwitch
	for i, f := range p {
		for _, s := range f.switches {
			isNamed, isLastNamed := s.matches != nil, last.matches != nil
			applies := !isNamed || s.matches(name)
			comesLater := isNamed || !isLastNamed
			if applies && comesLater {
				last, by = s, i
			}
		}
	}
	if !last.isOff {
		return 0, 0
	}
	return last.line, by
}
