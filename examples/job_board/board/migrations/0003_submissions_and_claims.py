from django.db import migrations, models
from django.utils import timezone


class Migration(migrations.Migration):
    dependencies = (("board", "0002_change_refusal"),)
    operations = (
        *(
            migrations.AddField(
                model, "submission", models.CharField(max_length=64, unique=True, null=True, editable=False)
            )
            for model in ("job", "search")
        ),
        migrations.AddField("mailed", "claimed_by", models.CharField(default="")),
        migrations.AddField("mailed", "claimed_at", models.DateTimeField(default=timezone.now)),
    )
