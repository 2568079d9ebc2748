package setup

import (
	"fmt"
	"slices"
	"strings"

	"github.com/edgeproxy/edgeproxy/geo"
)

var cityName = strings.NewReplacer(" ", "-", "_", "-", "ã", "a", "á", "a", "é", "e", "ü", "u")

// locate returns the region and the position of a place: a city by its name, airport code or region, or one of
// the continents' regions, which have no position. The error lists the cities.
func locate(place string) (region, position string, err error) {
	name := cityName.Replace(strings.ToLower(strings.TrimSpace(place)))
	if slices.Contains([]geo.Region{"", geo.SA, geo.US, geo.EU, geo.AP, geo.AF}, geo.Region(name)) {
		return name, "", nil
	}
	for _, city := range geo.Cities() {
		if name == city.Name || name == string(city.Region) || strings.HasSuffix(string(city.Region), "-"+name) {
			return string(city.Region), city.Position.String(), nil
		}
	}
	return "", "", fmt.Errorf("place %.40q is not known: choose the nearest of these cities, or give a code of your own with --region%s", place, cityList())
}

// cityList returns the names of all cities in lines that fit a terminal after "edgeproxy: ".
func cityList() (text string) {
	var continent geo.Region
	for _, city := range geo.Cities() {
		if width := len(text) - strings.LastIndexByte(text, '\n'); city.Region.Parent() != continent || width+len(city.Name) > 69 {
			continent = city.Region.Parent()
			text += "\n  " + string(continent) + ":"
		}
		text += " " + city.Name
	}
	return text
}
