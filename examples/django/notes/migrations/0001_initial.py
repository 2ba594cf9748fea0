"""Create the table of notes."""

from django.db import migrations, models


class Migration(migrations.Migration):
    """The initial schema."""

    operations = (
        migrations.CreateModel(
            "Note",
            [
                ("id", models.BigAutoField(primary_key=True, serialize=False)),
                ("text", models.TextField()),
                ("words", models.IntegerField(null=True)),
            ],
        ),
    )
