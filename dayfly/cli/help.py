"""`dayfly help`."""

import click


@click.command("help")
@click.argument("words", nargs=-1, metavar="[COMMAND]...")
@click.pass_context
def show_help(ctx: click.Context, words: tuple[str, ...]) -> None:
    """Show the help of a command, such as `dayfly help notify add`."""
    shown = ctx.find_root()
    for word in words:
        if not isinstance(shown.command, click.Group):
            break
        name, command, _ = shown.command.resolve_command(shown, [word])
        assert command is not None  # an unknown name has raised a usage error
        shown = click.Context(command, parent=shown, info_name=name, **command.context_settings)
    click.echo(shown.get_help())
