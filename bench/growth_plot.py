"""Plots measurements against the size of a network or a cluster, with one line per measurement."""

from collections.abc import Mapping

from ovenbird_lab.drill.report.svg import Markup, join, tag

WIDTH, HEIGHT, LEFT, RIGHT, TOP, BOTTOM = 720, 360, 60, 170, 24, 48
LINES = {
    "rule": ("a rule, Ovenbird", "#1f77b4", None),
    "rule_by_hand": ("a rule, directly in NB", "#1f77b4", "5 4"),
    "guest": ("a guest, Ovenbird", "#d95f02", None),
    "guest_by_hand": ("a guest, directly in NB", "#d95f02", "5 4"),
}
"""Measurement -> label, color and dash pattern."""
STEPS = 4
LABEL_SPACING = 15
"""Minimum vertical distance between two labels."""


def growth_plot(
    found: Mapping[int, Mapping[str, float]],
    lines: Mapping[str, tuple[str, str, str | None]] = LINES,
    axes: tuple[str, str] = ("ports in 200 security groups", "ms until the host has the new flow"),
) -> str:
    """Return the SVG. `found` maps each size to the value of each measurement in `lines`."""
    most, longest = max(found), max(max(figures.values()) for figures in found.values())
    top = _round_up(longest)

    def x(ports: float) -> float:
        return LEFT + (WIDTH - LEFT - RIGHT) * ports / most

    def y(took_ms: float) -> float:
        return HEIGHT - BOTTOM - (HEIGHT - BOTTOM - TOP) * took_ms / top

    def words(text: str, at_x: float, at_y: float, anchor: str = "start", fill: str = "#333") -> Markup:
        return tag("text", text, x=at_x, y=at_y, text_anchor=anchor, fill=fill)

    parts = [tag("rect", width=WIDTH, height=HEIGHT, fill="#fff")]
    for step in range(STEPS + 1):
        took_ms = top * step / STEPS
        parts.append(tag("line", x1=LEFT, x2=WIDTH - RIGHT, y1=y(took_ms), y2=y(took_ms), stroke="#ddd"))
        parts.append(words(f"{took_ms:g}", LEFT - 8, y(took_ms) + 4, "end"))
    parts += [words(f"{ports:,}", x(ports), HEIGHT - BOTTOM + 18, "middle") for ports in found]
    parts.append(words(axes[1], 8, 14))
    parts.append(words(axes[0], (LEFT + WIDTH - RIGHT) / 2, HEIGHT - 10, "middle"))
    named_y = -LABEL_SPACING * 1.0
    for name, (label, color, dashes) in sorted(lines.items(), key=lambda one: -found[most][one[0]]):
        places = [(x(ports), y(figures[name])) for ports, figures in found.items()]
        path = "M" + " L".join(f"{at_x:.1f} {at_y:.1f}" for at_x, at_y in places)
        parts.append(tag("path", d=path, fill="none", stroke=color, stroke_width=2, stroke_dasharray=dashes))
        parts += [tag("circle", cx=at_x, cy=at_y, r=3, fill=color) for at_x, at_y in places]
        named_y = max(named_y + LABEL_SPACING, places[-1][1] + 4)
        parts.append(words(label, WIDTH - RIGHT + 10, named_y, fill=color))
    shape = {"viewBox": f"0 0 {WIDTH} {HEIGHT}", "font_family": "sans-serif", "font_size": 12}
    return str(tag("svg", join(parts, "\n"), xmlns="http://www.w3.org/2000/svg", **shape)) + "\n"


def _round_up(value: float) -> float:
    """Round up to 1, 2, 3, 4, 6 or 8 times a power of ten."""
    step = 1.0
    while step < value:
        step = next((factor * step for factor in (2, 3, 4, 6, 8) if factor * step >= value), 10 * step)
    return step
